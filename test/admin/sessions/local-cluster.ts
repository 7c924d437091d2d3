import { Names } from '../../../src/admin/node-names.ts'
import { BrokerError } from '../../../src/base/errors.ts'
import type { HostId } from '../../../src/base/ids.ts'
import type { Member } from '../../../src/cluster/member-list.ts'
import type { Answerer, Control, Question } from '../../../src/rpc/admin-rpc.ts'
import { Everywhere } from '../../../src/rpc/broadcast.ts'

export interface FlockNode {
  control: Control
  everywhere: Everywhere
  names: Names
  /** While false, requests to the node fail. */
  up: boolean
  /** Response time in ms, by request type (default: 0). */
  takesMs: Record<string, number>
}

/** Creates nodes that exchange admin requests as JSON. Node `n1` has the id `id-n1`. */
export function flock(...names: string[]): FlockNode[] {
  const nodes = new Map<string, { node: FlockNode; answerers: Map<string, Answerer> }>()
  const ask = async (to: HostId, question: Question, deadlineMs = 3_000) => {
    const { node, answerers } = nodes.get(to)!
    if (!node.up) throw new BrokerError('UNAVAILABLE', 'it is away')
    if ((node.takesMs[question.ask] ?? 0) > deadlineMs) throw new BrokerError('TIMEOUT', 'No answer in time')
    return asJson(await answerers.get(question.ask)!(asJson(question) as Question))
  }
  for (const own of names) {
    const members = () =>
      names.map((name) => ({ name, id: `id-${name}`, self: name === own, state: 'alive', roles: ['mqtt'] }))
    const known = members as unknown as () => Member[]
    const answerers = new Map<string, Answerer>()
    const handle = (question: string, answerer: Answerer) => void answerers.set(question, answerer)
    const control = { handle, ask } as unknown as Control
    const everywhere = new Everywhere(control, known, 'mqtt')
    const node: FlockNode = { control, everywhere, names: new Names(known), up: true, takesMs: {} }
    nodes.set(`id-${own}`, { node, answerers })
  }
  return [...nodes.values()].map(({ node }) => node)
}

function asJson(value: object): object {
  return JSON.parse(JSON.stringify(value)) as object
}
