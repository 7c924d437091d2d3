import { cpSync, existsSync, readdirSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import type { RangeInfo } from '../../../src/features/ranges/views.ts'
import { Violation } from '../../simulation/stores/violation.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { type Cluster, lead, rangesOf, requestLead, requireReplicated } from './cluster.ts'
import { filesOf, type Inject, injectPlanned } from './faults.ts'
import { KINDS, type Plan } from './plan.ts'
import { retry } from './retry.ts'

/**
 * - `rebuilt`: the victim reported the damage, and got new replicas from the other nodes.
 * - `mended`: it reported the damage, and kept its replicas.
 * - `harmless`: it reported nothing, and served all data after a restart and a scrub.
 * - `unchanged`: the fault found nothing to change.
 */
export const OUTCOMES = ['rebuilt', 'mended', 'harmless', 'unchanged'] as const
export type Outcome = (typeof OUTCOMES)[number]

/** The sensor whose retained message is replaced after each fault. */
export const REPUBLISHED_SENSOR = 100
const BATCH_MESSAGES = 10
/** In an outage, the last node returns after this time, unless the two others have compared their data earlier. */
const OUTAGE_MS_MAX = 20_000

/** Damages one node of a healthy cluster, and throws a {@link Violation} unless the cluster recovers completely. */
export class Trial {
  readonly victim: NodeProcess
  /** What the fault changed. */
  damage: string | null = null
  readonly #cluster: Cluster
  readonly #plan: Plan
  readonly #inject: Inject
  /** A healthy node that has every acknowledged write. */
  readonly #witness: NodeProcess
  readonly #third: NodeProcess
  readonly #earlierCopy: string
  readonly #logLengths: Map<NodeProcess, number>
  #rangesBefore: RangeInfo[] = []
  #damagedAtMs = 0

  constructor(cluster: Cluster, plan: Plan, inject = injectPlanned) {
    const { nodes, directory } = cluster
    this.#cluster = cluster
    this.#plan = plan
    this.#inject = inject
    this.victim = nodes[plan.victim]!
    this.#witness = nodes[(plan.victim + 1) % 3]!
    this.#third = nodes[(plan.victim + 2) % 3]!
    this.#earlierCopy = join(directory, 'earlier')
    this.#logLengths = new Map(nodes.map((node) => [node, node.allOutput.length]))
    for (const node of nodes) node.exits = []
  }

  async run(): Promise<Outcome> {
    const { victim } = this
    const { workload, nodes } = this.#cluster
    await this.#prepare()
    await this.#strike()
    await this.#useDamagedCluster()
    await this.#awaitRepair()
    if (this.#plan.state === 'running' && !this.#logOf(victim).includes('Damaged store set aside')) {
      // Caches and open files can hide damage until the next start.
      await victim.restart()
      await this.#awaitRepair()
    }
    await lead(victim)
    await workload.publishNew(victim, 1)
    await Promise.all(nodes.map((node) => workload.checkReads(node)))
    await workload.checkDeliveries(victim)
    return await this.#checkReport(await this.#awaitRepair())
  }

  async #prepare(): Promise<void> {
    const { victim } = this
    const { kind, fault, role } = this.#plan
    const replicated = () =>
      retry('every range has three voters', async () => {
        this.#rangesBefore = await rangesOf(this.#witness)
        requireReplicated(this.#rangesBefore)
      })
    await replicated()
    if (kind === 'worker') victim.options.workers = 2
    // RocksDB moves its write-ahead log into table files when it opens.
    const needed = kind === 'MANIFEST' ? 'table' : kind
    if (KINDS[kind].writtenAtStart && (await victim.paused(() => filesOf(victim.data, needed))).length === 0) {
      await victim.restart()
    }
    if (fault === 'rollback') {
      rmSync(this.#earlierCopy, { recursive: true, force: true })
      await victim.paused(() => cpSync(victim.data, this.#earlierCopy, { recursive: true }))
      if (KINDS[kind].writtenAtStart) await victim.restart()
    }
    await lead(role === 'leader' ? victim : this.#witness)
    await this.#cluster.workload.publishNew(victim, BATCH_MESSAGES)
    await replicated()
  }

  async #strike(): Promise<void> {
    const { victim } = this
    const { state } = this.#plan
    if (state === 'outage') {
      await this.#third.kill('SIGTERM')
      await this.#cluster.workload.publishNew(victim, BATCH_MESSAGES)
      await this.#witness.kill('SIGKILL')
    }
    if (state !== 'running') await victim.kill(state === 'stopped' ? 'SIGTERM' : 'SIGKILL')
    this.#damagedAtMs = Date.now()
    this.damage = await victim.paused(() => this.#inject(victim.data, this.#earlierCopy, this.#plan))
    if (state !== 'running') await victim.spawn()
    if (state === 'outage') await this.#endOutage()
  }

  /** Gives the victim and the lagging node time to form a quorum, and then starts the witness. */
  async #endOutage(): Promise<void> {
    await this.#third.spawn()
    await retry('the lagging node responds', () => this.#third.scrape())
    const endMs = performance.now() + OUTAGE_MS_MAX
    await retry('two nodes have compared their data', async () => {
      this.#checkOthers()
      const metric = await this.victim.scrape()
      const signs = ['flockmq_scrub_passes_total', 'flockmq_range_halted', 'flockmq_damage_unrepaired']
      if (performance.now() < endMs && signs.every((name) => metric(name) === 0)) throw new Error('They have not')
    })
    await this.#witness.spawn()
  }

  /** Reads and writes without waiting for the repair, and offers a former leader its ranges again. */
  async #useDamagedCluster(): Promise<void> {
    const { victim } = this
    const { workload } = this.#cluster
    const { role, kind, readsFirst } = this.#plan
    await retry(`${victim.name} responds`, () => victim.call('GET', '/status'))
    // A node that knows of its damage refuses to lead.
    if (role === 'leader') await requestLead(victim).catch(() => {})
    // A record with a valid checksum is served until the scrub has compared it: see docs/repair/damage.md#the-scrub.
    const read = () => kind === 'record' || Promise.all([victim, this.#third].map((node) => workload.checkReads(node)))
    if (readsFirst) await read()
    await workload.publish(this.#witness, [REPUBLISHED_SENSOR])
    await workload.publishNew(this.#third, BATCH_MESSAGES)
    if (!readsFirst) await read()
  }

  #awaitRepair(): Promise<RangeInfo[]> {
    return retry(`${this.victim.name} is scrubbed and repaired`, () => this.#healthyRanges())
  }

  /** Throws unless the victim has been scrubbed since the fault, and all replicas are healthy. */
  async #healthyRanges(): Promise<RangeInfo[]> {
    this.#checkOthers()
    const sinceDamageMs = Date.now() - this.#damagedAtMs
    const metric = await this.victim.scrape()
    if (metric('flockmq_damage_unrepaired') > 0) throw new Error('It reports unrepaired damage')
    if (metric('flockmq_scrub_passes_total') === 0 || metric('flockmq_scrub_age_seconds') * 1_000 > sinceDamageMs) {
      throw new Error('No scrub has finished')
    }
    const ranges = await rangesOf(this.#witness)
    for (const node of [this.#witness, this.#third]) {
      if (this.#isReplaced(node, ranges))
        throw new Violation(`A good copy was discarded: ${node.name} has a new replica`)
    }
    requireReplicated(ranges)
    const aside = join(this.victim.data, 'damaged')
    if (existsSync(aside) && readdirSync(aside).length > 0) throw new Error('It keeps the damaged store')
    return ranges
  }

  #checkOthers(): void {
    for (const node of [this.#witness, this.#third]) {
      if (node.exits.length > 0) throw new Violation(`The healthy node ${node.name} ended with ${node.exits[0]}`)
      const line = /Damage found.*/.exec(this.#logOf(node))
      if (line !== null) throw new Violation(`A good copy was discarded: ${node.name} logged "${line[0]}"`)
    }
  }

  /** Checks that the log, the status and the alert's metric all report any damage that had an effect. */
  async #checkReport(ranges: readonly RangeInfo[]): Promise<Outcome> {
    const { victim } = this
    const isRebuilt = this.#isReplaced(victim, ranges)
    if (!this.#logOf(victim).includes('Damage found')) {
      if (isRebuilt) throw new Violation(`${victim.name} was rebuilt, but logged no damage`)
      return this.damage === null ? 'unchanged' : 'harmless'
    }
    await retry(`${victim.name} reports the repair`, async () => {
      const { damage } = await victim.call<{ damage?: { state: string } }>('GET', '/status')
      if (damage?.state !== 'repaired') throw new Error(`Its status shows ${JSON.stringify(damage)}`)
      const foundAtSeconds = (await victim.scrape())('flockmq_damage_last_found_timestamp_seconds')
      if (foundAtSeconds < Math.floor(this.#damagedAtMs / 1_000)) throw new Error('Its metrics show no new damage')
      if (isRebuilt && !this.#logOf(victim).includes('Repair finished')) throw new Error('Its log shows no repair')
    })
    return isRebuilt ? 'rebuilt' : 'mended'
  }

  /** Whether one of the node's voters has a new replica id. */
  #isReplaced({ name }: NodeProcess, ranges: readonly RangeInfo[]): boolean {
    const voters = (list: readonly RangeInfo[]) =>
      list.flatMap(({ id, replicas }) =>
        replicas.filter(({ node, kind }) => node === name && kind === 'voter').map(({ replica }) => `${id}/${replica}`),
      )
    const before = voters(this.#rangesBefore)
    return voters(ranges).some((voter) => !before.includes(voter))
  }

  /** Returns what the node has logged during this trial. */
  #logOf(node: NodeProcess): string {
    return node.allOutput.slice(this.#logLengths.get(node))
  }
}
