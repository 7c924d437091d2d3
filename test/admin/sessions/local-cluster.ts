import { NodeNames } from '../../../src/admin/node-names.ts'
import { BrokerError } from '../../../src/base/errors.ts'
import type { NodeId } from '../../../src/base/ids.ts'
import type { Member } from '../../../src/cluster/member-list.ts'
import type { AdminHandler, AdminRequest, AdminRpc } from '../../../src/rpc/admin-rpc.ts'
import { ClusterBroadcast } from '../../../src/rpc/broadcast.ts'

export interface LocalAdminNode {
  control: AdminRpc
  broadcast: ClusterBroadcast
  names: NodeNames
  /** While false, requests to the node fail. */
  up: boolean
  /** Response time in ms, by request type (default: 0). */
  takesMs: Record<string, number>
}

/** Creates nodes that exchange admin requests as JSON. Node `n1` has the id `id-n1`. */
export function localAdminCluster(...names: string[]): LocalAdminNode[] {
  const nodes = new Map<string, { node: LocalAdminNode; answerers: Map<string, AdminHandler> }>()
  const ask = async (to: NodeId, question: AdminRequest, deadlineMs = 3_000) => {
    const { node, answerers } = nodes.get(to)!
    if (!node.up) throw new BrokerError('UNAVAILABLE', 'it is away')
    if ((node.takesMs[question.ask] ?? 0) > deadlineMs) throw new BrokerError('TIMEOUT', 'No answer in time')
    return asJson(await answerers.get(question.ask)!(asJson(question) as AdminRequest))
  }
  for (const own of names) {
    const members = () =>
      names.map((name) => ({ name, id: `id-${name}`, self: name === own, state: 'alive', roles: ['mqtt'] }))
    const known = members as unknown as () => Member[]
    const answerers = new Map<string, AdminHandler>()
    const handle = (question: string, answerer: AdminHandler) => void answerers.set(question, answerer)
    const control = { handle, request: ask } as unknown as AdminRpc
    const broadcast = new ClusterBroadcast(control, known, 'mqtt')
    const node: LocalAdminNode = { control, broadcast, names: new NodeNames(known), up: true, takesMs: {} }
    nodes.set(`id-${own}`, { node, answerers })
  }
  return [...nodes.values()].map(({ node }) => node)
}

function asJson(value: object): object {
  return JSON.parse(JSON.stringify(value)) as object
}
