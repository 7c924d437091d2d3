/** Checks how a queue's jobs were handed to its workers. It knows only what the clients observed, and the documented settings. */
import type { Publish } from '../../durability/checker.ts'
import type { Failed } from './checker.ts'
import type { Shift } from './consumer.ts'
import { type Disorder, describeDisorder, findDisorder, type Place } from './order.ts'
import { isGroup, isStored, type QueuePlan, UNSTATED } from './plan.ts'
import { Timeouts } from './timeouts.ts'
import { type Attempt, NEVER, releasedMs } from './worker.ts'

/** No job waits in its queue for this long while a worker that could take it has none. */
const IDLE_MS_MAX = 5_000
/** A new member that states no window gets a few dozen jobs at first, unless its group may have a deep backlog. */
const FIRST = { jobsMax: 100, ms: 5_000, backlogMax: 1_024 }
/** Unless a job succeeds, the pause between two dead letters doubles from the first of these to the second. */
const PAUSE = { firstMs: 60_000, msMax: 3_600_000 }
/** A healthy cluster has stored a success or a failure within this time. */
const STORE_MS = 1_000

export interface JobHistory {
  plan: QueuePlan
  publishes: readonly Publish[]
  attempts: readonly Attempt<string>[]
  shifts: readonly Shift[]
  badJob: string | null
  deadLetters: readonly string[]
  /** The configured time after which unacknowledged jobs move to another member. Infinite if there is none. */
  timeoutMs: number
  failed: Failed
}

export interface Finding {
  text: string
  /** The term in test/simulation/world/README.md that allows it, or null for a violation. */
  excuse: string | null
}

export function checkJobs(history: JobHistory): Finding[] {
  const checker = new JobChecker(history)
  return [
    ...checker.windows(),
    ...checker.order(),
    ...checker.repeats(),
    ...checker.deadLetters(),
    ...checker.pauses(),
    ...checker.idleness(),
  ]
}

class JobChecker {
  readonly #history: JobHistory
  readonly #publishes: Map<string, Publish>
  readonly #shifts: Map<unknown, Shift>
  readonly #timeouts: Timeouts<string>
  readonly #attemptsById = new Map<string, Attempt<string>[]>()

  constructor(history: JobHistory) {
    this.#history = history
    this.#timeouts = new Timeouts(history.attempts, history.timeoutMs)
    this.#publishes = new Map(history.publishes.map((publish) => [publish.id, publish]))
    this.#shifts = new Map(history.shifts.map((shift) => [shift.worker, shift]))
    for (const attempt of history.attempts)
      this.#attemptsById.set(attempt.id, [...this.#attemptsOf(attempt.id), attempt])
  }

  *windows(): Iterable<Finding> {
    const { plan, shifts, attempts, publishes } = this.#history
    const opensGradually = isGroup(plan) && isStored(plan) && publishes.length < FIRST.backlogMax
    for (const shift of shifts) {
      const { worker, window, subscribedMs } = shift
      if (worker.heldMax > window) {
        const text = `window: ${worker.name} held ${worker.heldMax} jobs, but ${window} are stated`
        yield { text, excuse: this.#excuseWindow(shift) }
      }
      if (!opensGradually || window < UNSTATED) continue
      const own = attempts.filter((attempt) => attempt.worker === worker)
      const untilMs = Math.min(subscribedMs + FIRST.ms, ...own.map(({ acknowledgedMs }) => acknowledgedMs))
      const { length } = own.filter(({ receivedMs }) => receivedMs < untilMs)
      if (length > FIRST.jobsMax)
        yield violation(`window: ${worker.name} got ${length} jobs before it acknowledged one`)
    }
  }

  *order(): Iterable<Finding> {
    const { plan, attempts } = this.#history
    if (isGroup(plan) && plan.orderKey === undefined) return
    for (const disorder of findDisorder(attempts, (id) => this.#placeOf(id))) {
      yield { text: describeDisorder(disorder), excuse: this.#excuseDisorder(disorder) }
    }
  }

  *repeats(): Iterable<Finding> {
    for (const [id, attempts] of this.#attemptsById) {
      const { qos, sends } = this.#publishes.get(id)!
      let copies = qos === 1 ? sends - 1 : 0
      for (const [i, attempt] of attempts.slice(1).entries()) {
        const before = attempts[i]!
        const text = `repeat: ${id} went to ${describe(before)}, and to ${describe(attempt)}`
        yield {
          text,
          excuse: this.#excuseRepeat(before, attempt) ?? (copies-- > 0 ? 'repeated by its publisher' : null),
        }
      }
    }
  }

  *deadLetters(): Iterable<Finding> {
    const { plan, badJob, deadLetters, timeoutMs, failed } = this.#history
    for (const id of deadLetters) {
      if (id === badJob) continue
      const attempts = this.#attemptsOf(id)
      const failuresOf = (attempt: Attempt<string>) => {
        // A job that is sent alone can time out repeatedly while it stays with its worker.
        const heldMs = attempt === attempts[0] ? 0 : releasedMs(attempt) - attempt.receivedMs
        if (this.#timeouts.has(attempt)) return Math.max(1, Math.round(heldMs / timeoutMs))
        const { worker, stopped } = this.#shifts.get(attempt.worker)!
        const hasBadJob = this.#attemptsOf(badJob).some((bad) => bad.worker === worker && bad.startedMs !== NEVER)
        const hasCrashed = !hasBadJob && (!stopped || failed(worker.endedMs, worker.endedMs))
        return hasCrashed && this.#isUnconfirmed(attempt) ? 1 : 0
      }
      const failures = attempts.reduce((sum, attempt) => sum + failuresOf(attempt), 0)
      const text = `dead letter: ${id} failed ${failures} times: ${attempts.map(describe).join('; ')}`
      yield {
        text,
        excuse: failures >= plan.declared!.attemptsMax ? 'dead letter after its own failures' : null,
      }
    }
  }

  /** A job became a dead letter at some time during its last delivery. Each success allows only one further dead letter. */
  *pauses(): Iterable<Finding> {
    const { attempts, deadLetters, failed } = this.#history
    const lasts = deadLetters
      .flatMap((id) => this.#attemptsOf(id).slice(-1))
      .sort((a, b) => a.receivedMs - b.receivedMs)
    const successes = attempts.map(({ acknowledgedMs }) => acknowledgedMs).sort((a, b) => a - b || 0)
    let pauseMs = PAUSE.firstMs
    for (const [i, next] of lasts.slice(1).entries()) {
      const before = lasts[i]!
      const fromMs = before.receivedMs - STORE_MS
      const untilMs = Math.max(releasedMs(before), releasedMs(next)) + STORE_MS
      const success = successes.findIndex((atMs) => atMs >= fromMs && atMs < untilMs)
      const hasSuccess = success >= 0
      if (hasSuccess) successes.splice(success, 1)
      const text = `pause: ${next.id} became a dead letter by ${ms(untilMs)}, within ${ms(pauseMs)} of ${before.id}`
      if (!hasSuccess && untilMs - fromMs < pauseMs)
        yield { text, excuse: failed(fromMs, untilMs) ? 'success stored late in a failure' : null }
      pauseMs = hasSuccess ? PAUSE.firstMs : Math.min(2 * pauseMs, PAUSE.msMax)
    }
  }

  /** In an ordered group, a job can wait for any other member, so only a time in which all are idle counts. */
  *idleness(): Iterable<Finding> {
    const { plan, attempts, shifts, failed } = this.#history
    if (!isStored(plan)) return
    const firsts = [...this.#attemptsById.values()]
      .map(([first]) => first!)
      .filter(({ qos }) => qos === 1 || !isGroup(plan))
    for (const { worker, subscribedMs } of shifts) {
      const work = attempts.filter((attempt) => plan.orderKey !== undefined || attempt.worker === worker)
      for (const [fromMs, untilMs] of gaps(work, subscribedMs, worker.endedMs)) {
        const waiting = firsts.find(({ id, receivedMs }) => {
          const sinceMs = Math.max(fromMs, this.#publishes.get(id)!.answeredMs ?? NEVER)
          const endMs = Math.min(untilMs, receivedMs)
          return (
            endMs - sinceMs > IDLE_MS_MAX && !failed(sinceMs, endMs) && !this.#mayAwaitOfflineMember(sinceMs, endMs)
          )
        })
        if (waiting === undefined) continue
        yield violation(
          `idle: ${worker.name} had no job from ${ms(fromMs)}, while ${waiting.id} waited for ${describe(waiting)}`,
        )
      }
    }
  }

  /** An ordering key waits for a member that went offline during a QoS 2 delivery. */
  #mayAwaitOfflineMember(fromMs: number, untilMs: number): boolean {
    const { plan, shifts } = this.#history
    if (plan.orderKey === undefined || plan.declared) return false
    return shifts.some(({ plan: member, worker }, i) => {
      const returnedMs = shifts[i + 1]?.plan === member ? shifts[i + 1]!.subscribedMs : NEVER
      return member.qos === 2 && !member.transient && worker.endedMs < untilMs && returnedMs > fromMs
    })
  }

  #placeOf(id: string): Place | null {
    const { publisher, topic, qos, number, outcome } = this.#publishes.get(id)!
    const keys = { publisher: '', topic, level3: topic.split('/')[2] }
    if (outcome !== 'ok') return null
    return { key: `${publisher} ${qos} ${keys[this.#history.plan.orderKey ?? 'topic']}`, rank: number }
  }

  /** A declared group sends a job that timed out to the same worker again, within its Receive Maximum. */
  #excuseWindow({ worker, window, plan: { receiveMaximum = UNSTATED } }: Shift): string | null {
    const { plan, attempts } = this.#history
    if (!plan.declared || worker.heldMax > receiveMaximum) return null
    // In an ordered group, only a job that has used up its attempts leaves its place to another.
    const { attemptsMax } = plan.declared
    const freesPlace = ({ id }: Attempt<string>) =>
      plan.orderKey === undefined || this.#attemptsOf(id).length > attemptsMax
    let held: Attempt<string>[] = []
    for (const attempt of attempts.filter((each) => each.worker === worker)) {
      const { id, receivedMs } = attempt
      const isReplaced = (each: Attempt<string>) =>
        (each.id === id || freesPlace(each)) && this.#timeouts.has(each, receivedMs)
      held = held.filter((each) => releasedMs(each) > receivedMs && !isReplaced(each))
      if (held.push(attempt) > window) return null
    }
    return 'window exceeded by jobs that timed out'
  }

  #excuseDisorder({ kind, attempt, other }: Disorder<string>): string | null {
    const { plan, failed } = this.#history
    const timedOut = (each: Attempt<string>) => this.#timeouts.has(each, attempt.startedMs)
    // A declared group disconnects a worker before its keys move. Other groups leave it its copies.
    if (!plan.declared && (timedOut(attempt) || (kind === 'overlap' && timedOut(other))))
      return 'copy of a job that timed out'
    if (isStored(plan)) return null
    const sentMs = Math.min(...[attempt, other].map(({ id }) => this.#publishes.get(id)!.sentMs))
    return failed(sentMs, attempt.startedMs) ? 'order for a clean subscriber in a failure' : null
  }

  #excuseRepeat(before: Attempt<string>, { receivedMs }: Attempt<string>): string | null {
    const { failed } = this.#history
    if (before.worker.endedMs <= receivedMs && this.#isUnconfirmed(before)) return 'repeat of an unacknowledged job'
    if (this.#timeouts.has(before, receivedMs)) return 'repeat after a timeout'
    return failed(before.receivedMs, receivedMs) ? 'repeat after a failure' : null
  }

  /** Whether the broker may not have received an acknowledgement. */
  #isUnconfirmed({ worker, acknowledgedMs }: Attempt<string>): boolean {
    return acknowledgedMs >= this.#shifts.get(worker)!.confirmedMs
  }

  #attemptsOf(id: string | null): Attempt<string>[] {
    return this.#attemptsById.get(id!) ?? []
  }
}

/** Yields the long intervals between the two times in which none of the attempts was held. */
function* gaps(attempts: readonly Attempt<string>[], fromMs: number, untilMs: number): Iterable<[number, number]> {
  let freeMs = fromMs
  for (const attempt of attempts) {
    if (attempt.receivedMs > untilMs) break
    if (attempt.receivedMs - freeMs > IDLE_MS_MAX) yield [freeMs, attempt.receivedMs]
    freeMs = Math.max(freeMs, releasedMs(attempt))
  }
  if (untilMs - freeMs > IDLE_MS_MAX) yield [freeMs, untilMs]
}

function violation(text: string): Finding {
  return { text, excuse: null }
}

function describe({ worker, receivedMs, acknowledgedMs }: Attempt<string>): string {
  return `${worker.name} at ${ms(receivedMs)} (${acknowledgedMs === NEVER ? 'unacknowledged' : `acknowledged at ${ms(acknowledgedMs)}`})`
}

function ms(time: number): string {
  return `${time.toFixed(0)} ms`
}
