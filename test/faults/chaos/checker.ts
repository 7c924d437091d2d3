import { check, type History, type Publish, type Violation } from '../durability/checker.ts'
import type { StaleDelivery, Withdrawal } from './clients.ts'
import { FaultLog } from './fault-log.ts'
import { isOverload, nodeName } from './plan.ts'
import { describeOvertaken, mayOvertake } from './reordering.ts'

/**
 * A close within this time was not a timeout: the broker waits longer for a quorum, and the client longer for the
 * broker.
 */
const WITHDRAWAL_MS_MAX = 1_500

export const checkNames = [
  'lost',
  'doubled',
  'order',
  'ghost',
  'unmarked',
  'resend-order',
  'session-lost',
  'protocol',
  'owners',
  'routes',
  'wills',
  'presence',
  'delayed',
  'streams',
  'rules',
  'consumers',
  'suback',
  'retained',
  'stuck',
  'unhealed',
  'demotion',
  'crash',
  'damage',
] as const
export type CheckName = (typeof checkNames)[number]

/**
 * A violation. These kinds are in addition to those of the durability checker:
 *
 * - `owners`: two connections of one client id were active at the same time.
 * - `routes`: a route outlived its subscriber.
 * - `wills`: a will was missing, duplicated, published after DISCONNECT, or overtaken by its client's next connection.
 * - `presence`: a presence version went down, or the last state was not the true one.
 * - `delayed`: a delayed message was missing, duplicated or early.
 * - `streams`: a stream or one of its readers lost, repeated or reordered a message.
 * - `rules`: a message or an output of a rule was lost, repeated, reordered or wrong, or a refused one was delivered.
 * - `consumers`: a queue dropped a message that its consumers could have taken, or delivered one wrongly.
 * - `suback`: a publish accepted after a SUBACK was not delivered.
 * - `retained`: a new subscriber saw a retained counter fall or repeat a value.
 * - `stuck`: a client got no response although no fault was active.
 * - `unhealed`: the cluster did not recover.
 * - `demotion`: a slow node was not demoted, or did not return.
 * - `crash`: a process exited unexpectedly.
 * - `damage`: `flockmq check` found corruption.
 */
export interface Finding {
  kind: CheckName
  session: string
  detail: string
}

/**
 * Checks what the clients saw, round by round. Each round is checked together with the previous one, because a
 * duplicate may arrive late. Each finding is reported once.
 */
export class ChaosChecker {
  readonly #history: History
  readonly #without: ReadonlySet<CheckName>
  readonly #faultLog: FaultLog
  readonly #reported = new Set<string>()
  readonly #cancelled = new Set<string>()
  /** Excused reorderings: messages that arrived late after their publisher moved to another node. */
  readonly #late = { lateAfterMove: new Set<string>(), lateAfterRefusal: new Set<string>() }
  /** How many elements of each array belong to the previous round. */
  #before = { publishes: 0, deliveries: 0 }
  /** All findings so far. */
  readonly findings: Finding[] = []
  readonly counts = {
    publishes: 0,
    acknowledged: 0,
    refused: 0,
    unanswered: 0,
    resent: 0,
    deliveries: 0,
    dup: 0,
    wills: 0,
    lateAfterMove: 0,
    lateAfterRefusal: 0,
    withdrawnWills: 0,
    uncertainWithdrawals: 0,
  }

  constructor(history: History, without: readonly CheckName[], faultLog = new FaultLog()) {
    this.#history = history
    this.#faultLog = faultLog
    this.#without = new Set(without)
  }

  report(kind: CheckName, session: string, detail: string): void {
    if (this.#without.has(kind)) return
    const key = `${kind} ${session} ${detail}`
    if (this.#reported.has(key)) return
    this.#reported.add(key)
    this.findings.push({ kind, session, detail })
  }

  /** Marks wills that must no longer be published. */
  cancel(ids: Iterable<string>): void {
    for (const id of ids) this.#cancelled.add(id)
  }

  /**
   * The broker closes a connection after a DISCONNECT once the will is withdrawn. A close proves nothing if the node died, or if the
   * broker ended the connection itself, as it does when its lease ends. For MQTT 3.1.1 any active fault may have caused that.
   */
  withdrawn({ id, node, sentMs, closedMs, endedByBroker }: Withdrawal): void {
    const faults = this.#faultLog.between(sentMs, closedMs)
    const nodeFailed = faults.some(
      ({ deed }) => 'nodes' in deed && deed.nodes.some((index) => nodeName(index) === node),
    )
    const recent = this.#faultLog.between(sentMs - WITHDRAWAL_MS_MAX, closedMs)
    const interrupted = endedByBroker ?? recent.some(({ deed }) => !isOverload(deed))
    const certain = !nodeFailed && !interrupted && closedMs - sentMs < WITHDRAWAL_MS_MAX
    this.counts[certain ? 'withdrawnWills' : 'uncertainWithdrawals']++
    if (certain) this.#cancelled.add(id)
  }

  /** Checks the history and drops everything older than this round. Returns the new findings. */
  round(staleDeliveries: StaleDelivery[], isGone: (session: string) => boolean): Finding[] {
    const already = this.findings.length
    const history = this.#history
    for (const violation of check(history)) this.#reportViolation(violation)
    const published = new Map(history.publishes.map((publish) => [publish.id, publish]))
    for (const each of staleDeliveries.splice(0)) this.#staleDeliveries(each, published)
    for (const { id, session } of history.deliveries) {
      if (this.#cancelled.has(id)) this.report('wills', session, `${id} fired after its client had sent DISCONNECT`)
    }
    this.#lateWills(published)
    this.#count()
    this.#forget(isGone)
    return this.findings.slice(already)
  }

  #reportViolation(violation: Violation): void {
    const { session, detail, overtaken } = violation
    if (overtaken === undefined) return this.report(kindOf(violation), session, detail)
    const isTransient = this.#history.sessions.some(({ name, dueMs }) => name === session && dueMs !== undefined)
    if ((isTransient || overtaken.late.outcome === 'failed') && mayOvertake(overtaken, this.#faultLog)) {
      const kind = isTransient ? 'lateAfterMove' : 'lateAfterRefusal'
      this.counts[kind] = this.#late[kind].add(`${session} ${overtaken.late.id}`).size
      return
    }
    this.report('order', session, `${detail}; ${describeOvertaken(overtaken, this.#faultLog)}`)
  }

  #staleDeliveries({ session, id, sinceMs, atMs }: StaleDelivery, published: ReadonlyMap<string, Publish>): void {
    const publish = published.get(id)
    if (publish === undefined || publish.sentMs <= sinceMs) return
    const times = [sinceMs, publish.sentMs, atMs].map((ms) => ms.toFixed(0))
    this.report(
      'owners',
      session,
      `its older connection got ${id} at ${times[2]} ms, sent at ${times[1]} ms, after CONNACK of the newer one at ${times[0]} ms`,
    )
  }

  /** A will's `number` is that of its connection. Its outcome is `ok` if the broker had accepted that connection. */
  #lateWills(published: ReadonlyMap<string, Publish>): void {
    const newest = new Map<string, Publish>()
    const seen = new Set<string>()
    for (const { id, session } of this.#history.deliveries) {
      const publish = published.get(id)
      if (publish === undefined || !id.startsWith('mortal') || seen.has(`${session} ${id}`)) continue
      seen.add(`${session} ${id}`)
      const stream = `${session} ${publish.publisher}`
      const later = newest.get(stream)
      if (later === undefined || later.number <= publish.number) newest.set(stream, publish)
      else if (publish.outcome === 'ok') this.report('wills', session, `${id} arrived after ${later.id}`)
    }
  }

  #count(): void {
    const { publishes, deliveries } = this.#history
    for (const { id, outcome, sends } of publishes.slice(this.#before.publishes)) {
      if (id.startsWith('mortal')) {
        this.counts.wills += outcome === 'ok' ? 1 : 0
        continue
      }
      this.counts.publishes++
      this.counts[outcome === 'ok' ? 'acknowledged' : outcome === 'failed' ? 'refused' : 'unanswered']++
      if (sends > 1) this.counts.resent++
    }
    for (const { dup } of deliveries.slice(this.#before.deliveries)) {
      this.counts.deliveries++
      if (dup) this.counts.dup++
    }
  }

  #forget(isGone: (session: string) => boolean): void {
    const history = this.#history
    history.publishes.splice(0, this.#before.publishes)
    const known = new Set(history.publishes.map(({ id }) => id))
    history.deliveries = history.deliveries.slice(this.#before.deliveries).filter(({ id }) => known.has(id))
    this.#before = { publishes: history.publishes.length, deliveries: history.deliveries.length }
    history.anomalies.length = 0
    const needed = new Set(history.deliveries.map(({ session }) => session))
    history.sessions = history.sessions.filter(({ name }) => !isGone(name) || needed.has(name))
  }
}

/** Maps a violation of the durability checker to the name of a check here. */
function kindOf({ kind, detail }: Violation): CheckName {
  // The "mortal" clients expect only their wills to arrive.
  return (kind === 'lost' || kind === 'doubled') && detail.startsWith('mortal') ? 'wills' : kind
}
