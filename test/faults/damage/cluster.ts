import { join } from 'node:path'
import type { RangeInfo, RangeList } from '../../../src/features/ranges/views.ts'
import { Fleet } from '../../support/fleet.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import type { EngineName } from './plan.ts'
import { installProgram, type Patches } from './program.ts'
import { retry } from './retry.ts'
import { Workload } from './workload.ts'

const INITIAL_MESSAGES = 200
const SCRUB_INTERVAL_MS = 2_000
/** More restarts than this after one fault are a crash loop. */
const RESTARTS_MAX = 5
/** The launcher's heap sizes. These nodes do too little work to repay the optimizing compiler. */
const V8_FLAGS = ['--max-semi-space-size=32', '--initial-heap-size=256', '--no-opt']

/** Three supervised nodes with data. As in the manual, the first node founds the cluster and has no seed. */
export class Cluster extends Fleet {
  readonly workload = new Workload()

  constructor(engine: EngineName) {
    super({
      engine,
      workers: 1,
      set: [`store.scrubIntervalMs=${SCRUB_INTERVAL_MS}`],
      keepsPorts: true,
      restartsMax: RESTARTS_MAX,
      nodeFlags: V8_FLAGS,
    })
    for (let i = 0; i < 3; i++) this.add([], { program: join(this.directory, 'build/main.js') })
  }

  async start(patches: Patches = {}): Promise<void> {
    await installProgram(this.directory, patches)
    const first = this.nodes[0]!
    await first.spawn()
    for (const node of this.nodes.slice(1)) {
      node.args = ['--seed', first.address]
      await node.spawn()
    }
    await this.ready()
    const pinLeaders = () => first.call('PUT', '/balancers/rules/enabled.leader-spread', { value: false })
    // The request conflicts with an earlier attempt that timed out but was applied.
    await retry('leaders stay in place', pinLeaders, ['CONFLICT'])
    await this.workload.create(first)
    await this.workload.publishNew(first, INITIAL_MESSAGES)
  }
}

export async function rangesOf(node: NodeProcess): Promise<RangeInfo[]> {
  return (await node.call<RangeList>('GET', '/ranges')).ranges
}

/** Throws unless every range has a leader and three healthy voters. */
export function requireReplicated(ranges: readonly RangeInfo[]): void {
  if (!ranges.some(({ service }) => service === 'stream')) throw new Error('The range of the stream is not listed')
  for (const { id, leader, joint, replicas } of ranges) {
    const healthy = replicas.filter(({ kind, note }) => kind === 'voter' && note === 'ok')
    if (leader !== null && !joint && healthy.length === 3) continue
    throw new Error(`${id} has ${replicas.map(({ node, kind, note }) => `${kind} ${node} (${note})`).join(', ')}`)
  }
}

/** Requests the leadership of every range for the node. Returns false if it leads them all already. */
export async function requestLead(node: NodeProcess): Promise<boolean> {
  const others = (await rangesOf(node)).filter(({ leader }) => leader?.node !== node.name)
  await Promise.all(others.map(({ id }) => node.call('POST', `/ranges/${id}/transfer`, { to: node.name })))
  return others.length > 0
}

export async function lead(node: NodeProcess): Promise<void> {
  const leads = async () => {
    if (await requestLead(node)) throw new Error('Another node leads')
  }
  // A transfer is refused while its target lags, or is not a voter yet.
  await retry(`${node.name} leads every range`, leads, ['CONFLICT', 'INVALID_ARGUMENT'])
}
