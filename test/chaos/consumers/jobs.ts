/** Checks how a queue's jobs were handed to its workers. It knows only what the clients observed, and the documented settings. */
import type { Publish } from '../../durability/checker.ts'
import type { Failed } from './checker.ts'
import type { Shift } from './consumer.ts'
import { type Disorder, describeDisorder, findDisorder, type Place } from './order.ts'
import { isGroup, isStored, type QueuePlan, UNSTATED } from './plan.ts'
import { type Attempt, NEVER, releasedMs } from './worker.ts'

/** No job waits in its queue for this long while a worker that could take it has none. */
const IDLE_MS_MAX = 5_000
/** A new member that states no window gets a few dozen jobs at first, unless its group's queue is filling up. */
const FIRST = { jobsMax: 100, ms: 5_000, fillMax: 0.1 }
/** The broker starts a timeout when it sends a message, which is up to this long before the worker has it. */
const TRANSIT_MS = 50

export interface JobHistory {
  plan: QueuePlan
  publishes: readonly Publish[]
  attempts: readonly Attempt<string>[]
  shifts: readonly Shift[]
  queueMessagesMax: number
  badJob: string | null
  deadLetters: readonly string[]
  /** The configured time after which unacknowledged jobs move to another member. Infinite if there is none. */
  timeoutMs: number
  failed: Failed
}

export interface Finding {
  text: string
  /** The exception in docs/guarantees.md that allows it, or null for a violation. */
  excuse: string | null
}

export function checkJobs(history: JobHistory): Finding[] {
  const checker = new JobChecker(history)
  return [
    ...checker.windows(),
    ...checker.order(),
    ...checker.repeats(),
    ...checker.deadLetters(),
    ...checker.idleness(),
  ]
}

class JobChecker {
  readonly #history: JobHistory
  readonly #publishes: Map<string, Publish>
  readonly #shifts: Map<unknown, Shift>
  readonly #attemptsById = new Map<string, Attempt<string>[]>()

  constructor(history: JobHistory) {
    this.#history = history
    this.#publishes = new Map(history.publishes.map((publish) => [publish.id, publish]))
    this.#shifts = new Map(history.shifts.map((shift) => [shift.worker, shift]))
    for (const attempt of history.attempts)
      this.#attemptsById.set(attempt.id, [...this.#attemptsOf(attempt.id), attempt])
  }

  *windows(): Iterable<Finding> {
    const { plan, shifts, attempts, publishes, queueMessagesMax } = this.#history
    const opensGradually = isGroup(plan) && isStored(plan) && publishes.length < FIRST.fillMax * queueMessagesMax
    for (const { worker, window, subscribedMs } of shifts) {
      if (worker.heldMax > window)
        yield violation(`window: ${worker.name} held ${worker.heldMax} jobs, but ${window} are stated`)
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
    const { plan, badJob, deadLetters, failed } = this.#history
    for (const id of deadLetters) {
      if (id === badJob) continue
      const attempts = this.#attemptsOf(id)
      const failures = attempts.filter((attempt) => {
        const { worker, stopped } = this.#shifts.get(attempt.worker)!
        const hasBadJob = this.#attemptsOf(badJob).some((bad) => bad.worker === worker && bad.startedMs !== NEVER)
        const hasCrashed = !hasBadJob && (!stopped || failed(worker.endedMs, worker.endedMs))
        return this.#timedOut(attempt, NEVER) || (hasCrashed && this.#isUnconfirmed(attempt))
      })
      const text = `dead letter: ${id} failed ${failures.length} times: ${attempts.map(describe).join('; ')}`
      yield {
        text,
        excuse: failures.length >= plan.declared!.attemptsMax ? 'dead letter after its own failures' : null,
      }
    }
  }

  /** In an ordered group, a job can wait for any other member, so only a time in which all are idle counts. */
  *idleness(): Iterable<Finding> {
    const { plan, attempts, shifts, failed } = this.#history
    if (!isStored(plan)) return
    // A QoS 2 message can be bound to a member that is offline.
    if (plan.orderKey !== undefined && attempts.some(({ qos }) => qos === 2)) return
    const firsts = [...this.#attemptsById.values()]
      .map(([first]) => first!)
      .filter(({ qos }) => qos === 1 || !isGroup(plan))
    for (const { worker, subscribedMs } of shifts) {
      const work = attempts.filter((attempt) => plan.orderKey !== undefined || attempt.worker === worker)
      for (const [fromMs, untilMs] of gaps(work, subscribedMs, worker.endedMs)) {
        const waiting = firsts.find(({ id, receivedMs }) => {
          const sinceMs = Math.max(fromMs, this.#publishes.get(id)!.answeredMs ?? NEVER)
          const endMs = Math.min(untilMs, receivedMs)
          return endMs - sinceMs > IDLE_MS_MAX && !failed(sinceMs, endMs)
        })
        if (waiting === undefined) continue
        yield violation(
          `idle: ${worker.name} had no job from ${ms(fromMs)}, while ${waiting.id} waited for ${describe(waiting)}`,
        )
      }
    }
  }

  #placeOf(id: string): Place | null {
    const { publisher, topic, qos, number, outcome } = this.#publishes.get(id)!
    const keys = { publisher: '', topic, level3: topic.split('/')[2] }
    if (outcome !== 'ok') return null
    return { key: `${publisher} ${qos} ${keys[this.#history.plan.orderKey ?? 'topic']}`, rank: number }
  }

  #excuseDisorder({ attempt, other }: Disorder<string>): string | null {
    const { attempts, plan, failed } = this.#history
    const workers = [...this.#attemptsOf(other.id), ...this.#attemptsOf(attempt.id)].map(({ worker }) => worker)
    if (attempts.some((each) => workers.includes(each.worker) && this.#timedOut(each, attempt.startedMs)))
      return 'key moved after a timeout'
    if (isStored(plan)) return null
    const sentMs = Math.min(...[attempt, other].map(({ id }) => this.#publishes.get(id)!.sentMs))
    return failed(sentMs, attempt.startedMs) ? 'order for a clean subscriber in a failure' : null
  }

  #excuseRepeat(before: Attempt<string>, { receivedMs }: Attempt<string>): string | null {
    const { attempts, plan, failed } = this.#history
    if (before.worker.endedMs <= receivedMs && this.#isUnconfirmed(before)) return 'repeat of an unacknowledged job'
    // A member that exceeds the timeout loses all its jobs.
    const held = isGroup(plan)
      ? attempts.filter((each) => each.worker === before.worker && releasedMs(each) >= before.receivedMs)
      : []
    if (held.some((each) => this.#timedOut(each, receivedMs))) return 'repeat after a timeout'
    return failed(before.receivedMs, receivedMs) ? 'repeat after a failure' : null
  }

  /** Whether the broker may not have received an acknowledgement. */
  #isUnconfirmed({ worker, acknowledgedMs }: Attempt<string>): boolean {
    return acknowledgedMs >= this.#shifts.get(worker)!.confirmedMs
  }

  #timedOut(attempt: Attempt<string>, byMs: number): boolean {
    const { timeoutMs } = this.#history
    return timeoutMs !== NEVER && Math.min(releasedMs(attempt), byMs) - attempt.receivedMs >= timeoutMs - TRANSIT_MS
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
