import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { RangeInfo, RangeList } from '../../src/admin/ranges/views.ts'
import type { EngineName } from './plan.ts'
import { installProgram, type Patches } from './program.ts'
import { retry } from './retry.ts'
import { SupervisedNode } from './supervised-node.ts'
import { Workload } from './workload.ts'

export const PORTS_PER_CLUSTER = 12
const INITIAL_MESSAGES = 200
const SCRUB_INTERVAL_MS = 2_000

/** Three real nodes with data. As in the manual, the first node founds the cluster and has no seed. */
export class Cluster {
  readonly directory = mkdtempSync(join(tmpdir(), 'flockmq-damage-'))
  readonly nodes: SupervisedNode[]
  readonly workload = new Workload()

  constructor(engine: EngineName, ports: readonly number[]) {
    const program = join(this.directory, 'build/main.js')
    const settings = ['--set', `store.engine=${engine}`, '--set', `store.scrubIntervalMs=${SCRUB_INTERVAL_MS}`]
    this.nodes = ['n1', 'n2', 'n3'].map((name, i) => {
      const [cluster, rpc, api, mqtt] = ports.slice(4 * i) as [number, number, number, number]
      const args = i === 0 ? settings : [...settings, '--seed', `127.0.0.1:${ports[0]}`]
      const data = join(this.directory, name)
      return new SupervisedNode({ name, data, ports: { cluster, rpc, api, mqtt }, args, program })
    })
  }

  async start(patches: Patches = {}): Promise<void> {
    await installProgram(this.directory, patches)
    const first = this.nodes[0]!
    for (const node of this.nodes) await node.start()
    for (const node of this.nodes) await node.ready()
    await retry('leaders stay in place', () =>
      first.call('PUT', '/balancers/rules/enabled.leader-spread', { value: false }),
    )
    await this.workload.create(first)
    await this.workload.publishNew(first, INITIAL_MESSAGES)
  }

  async stop(): Promise<void> {
    await Promise.all(this.nodes.map((node) => node.stop('SIGKILL')))
  }

  /** Writes the nodes' logs next to their data directories. */
  saveLogs(): void {
    for (const { data, log } of this.nodes) writeFileSync(`${data}.log`, log)
  }

  remove(): void {
    rmSync(this.directory, { recursive: true, force: true, maxRetries: 5 })
  }
}

export async function rangesOf(node: SupervisedNode): Promise<RangeInfo[]> {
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
export async function requestLead(node: SupervisedNode): Promise<boolean> {
  const others = (await rangesOf(node)).filter(({ leader }) => leader?.node !== node.name)
  await Promise.all(others.map(({ id }) => node.call('POST', `/ranges/${id}/transfer`, { to: node.name })))
  return others.length > 0
}

export async function lead(node: SupervisedNode): Promise<void> {
  await retry(`${node.name} leads every range`, async () => {
    if (await requestLead(node)) throw new Error('Another node leads')
  })
}
