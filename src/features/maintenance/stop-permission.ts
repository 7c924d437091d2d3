import { BrokerError } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import { compareAndSet, RETRY } from '../../base/scheduling/compare-and-set.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { NodeNames } from '../../cluster/node-names.ts'
import type { NodeId } from '../../domain/ids.ts'
import type { MetaSettings } from '../../kv/controller/meta-settings.ts'
import type { Readiness } from '../../kv/controller/readiness.ts'
import { activeReservations, encodeReservations, type StopReservation } from '../../kv/controller/stop-reservations.ts'
import { type Setting, STOP_RESERVATIONS } from '../../kv/meta/index.ts'
import { PAGE_MAX, type RangeCollector } from '../ranges/range-collector.ts'
import type { RangeList } from '../ranges/views.ts'
import { type AllRanges, mayHaveQuorum, rangesNeeding, type StopCheck } from './stop-check.ts'

export interface StopPermissionOptions {
  self: NodeId
  incarnation: number
  settings: Pick<MetaSettings, 'state' | 'read' | 'write'>
  collector: Pick<RangeCollector, 'list'>
  readiness: Pick<Readiness, 'rangesNeedingSelf' | 'hasQuorum'>
  /** Returns the ids of the nodes that are draining or shutting down. */
  draining(): readonly string[]
  names: Pick<NodeNames, 'of'>
  clock: Clock
  log: Logger
}

/**
 * How long a reservation lasts. It only has to bridge the time until the node's drain or shutdown begins, because from
 * then on the node counts as stopped anyway. A holder that never stops delays the others by this much.
 */
export const RESERVATION_MS = 120_000
/** Maximum writes for one request. Each conflict means that another node has just got its reservation. */
const ATTEMPTS_MAX = 5

/**
 * Grants this node permission to stop. The decision counts the holders of all reservations as stopped, and is recorded
 * with compare-and-set on that list. Of two concurrent requests, one therefore always takes the other into account.
 */
export class StopPermission {
  readonly #options: StopPermissionOptions

  constructor(options: StopPermissionOptions) {
    this.#options = options
  }

  /** Reserves the stop if no quorum needs this node. A holder that repeats the request renews its reservation. */
  async request(): Promise<StopCheck> {
    const { settings } = this.#options
    const { section, name } = STOP_RESERVATIONS
    // The local copy needs no quorum. If it is outdated, the write fails.
    let setting = settings.state.setting(section, name)
    const contended = () => new BrokerError('CONFLICT', 'other nodes are requesting theirs')
    try {
      return await compareAndSet(ATTEMPTS_MAX, contended, async () => {
        const result = await this.#attempt(setting)
        if (result === RETRY) setting = await settings.read(section, name)
        return result
      })
    } catch (error) {
      if (!(error instanceof BrokerError)) throw error
      return this.#failure(error.message)
    }
  }

  /** Returns `RETRY` if `setting` is outdated. */
  async #attempt(setting: Setting | null): Promise<StopCheck | typeof RETRY> {
    const { self, incarnation, settings, clock, log } = this.#options
    // List the ranges after the reservations, so that a holder whose reservation has ended is seen as it is now.
    const others = activeReservations(setting, settings.state, clock.now()).filter(({ node }) => node !== self)
    const ranges = await this.#listRanges()
    const before = this.#check(ranges, others)
    if (!before.safe || !this.#canReserve(ranges)) return before

    const value = encodeReservations([...others, { node: self, incarnation, expiresMs: clock.now() + RESERVATION_MS }])
    if (!(await settings.write('the list', [{ ...STOP_RESERVATIONS, value, expected: setting?.version ?? 0 }])))
      return RETRY
    // The balancers give a holder no new votes, but may have done so just before the write.
    const after = this.#check(await this.#listRanges(), others)
    if (after.safe)
      log.info({ seconds: RESERVATION_MS / 1_000 }, 'Stop reserved: other nodes count this one as stopped')
    return { ...after, reserved: true }
  }

  /**
   * A failed write does not show that the meta range has lost its quorum, because an election causes one too. Gossip and
   * the range's voters must both show it.
   */
  #canReserve({ ranges, nodes }: AllRanges): boolean {
    const { readiness } = this.#options
    return (
      readiness.hasQuorum('cluster') ||
      ranges.some((range) => range.service === 'cluster' && mayHaveQuorum(range, nodes))
    )
  }

  #check(all: AllRanges, others: readonly StopReservation[]): StopCheck {
    const { self, readiness, draining, names } = this.#options
    const stopping = [...others.map(({ node }) => node), ...draining().filter((id) => id !== self)]
    const ranges = rangesNeeding(all, { id: self, quorumAtRisk: readiness.rangesNeedingSelf(), stopping })
    return { node: names.of(self), safe: ranges.length === 0, ranges, reserved: false }
  }

  #failure(error: string): StopCheck {
    const { self, names } = this.#options
    return { node: names.of(self), safe: false, ranges: [], reserved: false, error }
  }

  async #listRanges(): Promise<AllRanges> {
    const all: AllRanges = { ranges: [], nodes: [] }
    for (let after: string | null = ''; after !== null;) {
      const page: RangeList = await this.#options.collector.list({ service: null, id: null, after, limit: PAGE_MAX })
      all.ranges.push(...page.ranges)
      all.nodes = page.nodes
      after = page.next
    }
    return all
  }
}
