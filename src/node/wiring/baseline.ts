import { BASELINE_GATES, type BaselineGate } from '../../cluster/baseline-gates.ts'
import { OLDEST_PEER } from '../../cluster/oldest-peer.ts'
import type { StorageParts } from '../../features/node-parts.ts'
import { GATE_HOLD, isKeptClosed, type MetaState } from '../../kv/meta/index.ts'
import type { Barrier } from '../../mqtt/index.ts'

const SOURCE = 'baseline'
const NAMES_SHOWN_MAX = 10

/**
 * Keeps a process out of service while its cluster keeps a baseline gate closed, that is, one of an earlier release. This
 * release has no code for the closed side of those gates. Raft, the API and the balancers run meanwhile, because an
 * operator needs them to release the hold or to decommission a member.
 */
export class Baseline {
  readonly #parts: StorageParts
  readonly #gates: readonly BaselineGate[]
  #prepare: (() => Promise<void>) | null = null
  #preparing: Promise<void> | null = null
  readonly #unfollow: () => void
  #notice: string | null = null

  /** @param declared the gates that this node declares */
  constructor(parts: StorageParts, declared: readonly string[]) {
    this.#parts = parts
    this.#gates = BASELINE_GATES.filter((gate) => declared.includes(gate))
    this.#update()
    this.#unfollow = parts.ranges.meta.follow(() => this.#update())
    parts.stops.push(this.#unfollow)
  }

  get isKeptClosed(): boolean {
    return this.#notice !== null
  }

  /** Runs `prepare` once no baseline gate is kept closed. Clients are refused until it has finished. */
  whenOpen(prepare: () => Promise<void>): void {
    this.#prepare = prepare
  }

  /** Call it when a shutdown begins, so that `prepare` starts nothing behind the steps that stop it. */
  async stop(): Promise<void> {
    this.#unfollow()
    await this.#preparing
  }

  /** Waits for at most `msMax` while only this node's own registration is missing, as after the upgrade of a single node. */
  registered(msMax: number): Promise<void> {
    const { ranges } = this.#parts
    return ranges.metaSettings.until(() => !this.isKeptClosed || this.#awaitsOthers(ranges.meta.state), msMax)
  }

  #awaitsOthers(state: MetaState): boolean {
    return this.#gates.some((gate) => isKeptClosed(state, gate, this.#parts.context.hostId))
  }

  #update(): void {
    const { context, ranges, dataPlane, log } = this.#parts
    const { state } = ranges.meta
    const notice = this.#gates.some((gate) => isKeptClosed(state, gate)) ? this.#describe(state) : null
    if (notice === this.#notice) return
    this.#notice = notice
    if (notice === null) return void (this.#preparing = this.#open())
    dataPlane.parts.barriers.set(SOURCE, [barrierOf(notice)])
    if (context.worker === undefined && this.#awaitsOthers(state)) log.warn({}, notice)
  }

  async #open(): Promise<void> {
    const { dataPlane, log } = this.#parts
    const prepare = this.#prepare
    this.#prepare = null
    // The gates open later in the Raft entry that is being applied.
    await Promise.resolve()
    await prepare?.().catch((error: unknown) => log.error({ err: error }, 'Cannot apply the configuration'))
    if (!this.isKeptClosed) dataPlane.parts.barriers.set(SOURCE, [])
  }

  #describe(state: MetaState): string {
    const lacking = [...state.members.values()]
      .filter(({ features }) => this.#gates.some((gate) => !features.includes(gate)))
      // A worker, NODE/INDEX, starts and is removed with its node.
      .map(({ host }) => this.#parts.cluster.nameOf(host)?.replace(/\/\d+$/, '') ?? host)
    const names = [...new Set(lacking)].sort()
    const more = names.length > NAMES_SHOWN_MAX ? ` and ${names.length - NAMES_SHOWN_MAX} more` : ''
    const sentences = [`Refusing clients until the feature gates of ${OLDEST_PEER} are open.`]
    if (names.length > 0)
      sentences.push(
        `Not registered since the upgrade: ${names.slice(0, NAMES_SHOWN_MAX).join(', ')}${more}.`,
        'Start each with the new release, or remove it with `flockmq decommission`.',
      )
    if (state.setting(GATE_HOLD.section, GATE_HOLD.name) !== null)
      sentences.push(
        'The gates are held: run `flockmq gates release`.',
        'That also opens the gates of the new release once all nodes run it, and you cannot go back.',
      )
    return sentences.join(' ')
  }
}

function barrierOf(notice: string): Barrier {
  const cause = 'the upgrade of the cluster is unfinished'
  return { kind: 'cluster', tenants: { except: [] }, filters: null, refusesClients: true, cause, notice }
}
