/** Routes the results of the rules step. Hot path for topics that have a rule (benchmark: `rules`). */

import type { TenantId } from '../../../domain/ids.ts'
import type { Message } from '../../../domain/message.ts'
import { isOverQuota, QueueFull } from '../../../domain/refusals.ts'
import { eventFailureReason } from '../../../events/index.ts'
import type { RetainReservation, RetainResult } from '../../../retain/index.ts'
import type { SessionBroadcasts } from '../broadcast/session-broadcasts.ts'
import type { Dispatcher, Keyed } from '../dispatcher.ts'
import type { Topics } from '../lookup/topics.ts'
import { ORIGINS, type Origin } from '../origins.ts'
import { asOrdinary } from '../owned-prefixes.ts'
import {
  type DedupKey,
  type Deferral,
  endWith,
  type PublishCompletion,
  type PublishContext,
  type Published,
} from '../publish-completion.ts'
import type { Retainer } from '../retain/retainer.ts'
import type { Output, Problem, Ruling } from '../rows.ts'
import { Wait } from '../waiting/wait.ts'
import { outputKey, separateTimestamps } from './outputs.ts'
import type { RuleRunner } from './rule-runner.ts'

interface Stage {
  readonly topics: Topics
  readonly retainer: Retainer
  readonly broadcasts: Pick<SessionBroadcasts, 'obstacle'>
  barred(origin: Origin, tenant: TenantId, input: Message, topic: string): Error | null
  awaitMatchLease(tenant: TenantId, message: Message, done: (error: Error | null) => void): void
}

/** The message as the rules left it, whose `output` is null, or one of its outputs. */
interface Result extends Keyed {
  output: Output | null
  skipsQueues: boolean
}

/** Held outputs are routed after their input has left its queue, so they can wait for nothing. */
const RELEASED: PublishContext = { whenFull: 'overfill', broadcast: null }

export class RulingRouter {
  readonly #rules: RuleRunner
  readonly #dispatcher: Dispatcher
  readonly #topics: Topics
  readonly #retainer: Retainer
  readonly #stage: Stage

  constructor(rules: RuleRunner, dispatcher: Dispatcher, stage: Stage) {
    this.#rules = rules
    this.#dispatcher = dispatcher
    this.#topics = stage.topics
    this.#retainer = stage.retainer
    this.#stage = stage
  }

  /** Routes what the rules make of a message. All results share one acknowledgement, and meet no further rule. */
  pass(origin: Origin, tenant: TenantId, input: Message, context: PublishContext, done: Published): Deferral {
    const ruling = context.ruled ? renewed(context.ruled, input) : this.#rules.run(origin, tenant, input, context)
    if (ruling instanceof Error) return endWith(done, ruling)
    const routed = ruling.deadLetter ? this.#rules.keepInput(origin, tenant, input, ruling, done) : done
    if (routed instanceof Error) return endWith(done, routed)
    const deferral = this.#route(origin, tenant, input, ruling, context, routed)
    if (deferral !== null || context.whenFull === 'wait') context.ruled = { ruling, expirySeconds: input.expirySeconds }
    return deferral
  }

  #route(
    origin: Origin,
    tenant: TenantId,
    input: Message,
    ruling: Ruling,
    context: PublishContext,
    done: Published,
  ): Deferral {
    const barred = this.#barred(origin, tenant, input, ruling)
    if (barred !== null) return endWith(done, barred)
    const obstacle = this.#obstacle(tenant, ruling, context)
    if (obstacle !== null) return obstacle
    if (ruling.hold !== null) return this.#passHeld(origin, tenant, input, ruling, context, done)
    const { message, outputs } = ruling
    const completion = this.#dispatcher.begin(origin, tenant, input, context, done)
    if (outputs.length > 0) {
      const results = this.#resultsOf(tenant, ruling, completion.dedup)
      completion.fits = this.#dispatcher.fitTogether(tenant, results.filter(isChecked))
      const refusal = this.#check(tenant, results, completion) ?? this.#admitRetained(tenant, results, completion)
      if (refusal instanceof Wait) return refusal
      if (refusal === null) this.#deliver(origin, tenant, results, completion)
      else completion.fail(refusal)
    } else if (message !== null) {
      const entry = this.#topics.match(tenant, message.topic)
      const deferral = this.#dispatcher.route(tenant, this.#asOrdinary(tenant, message), entry, completion, true)
      if (deferral !== null) return deferral
    }
    completion.close()
    return null
  }

  /** A barrier on the topic of any result refuses the whole message. */
  #barred(origin: Origin, tenant: TenantId, input: Message, { message, outputs }: Ruling): Error | null {
    let error = message === null ? null : this.#stage.barred(origin, tenant, input, message.topic)
    for (let i = 0; error === null && i < outputs.length; i++)
      error = this.#stage.barred(origin, tenant, input, outputs[i]!.message.topic)
    return error
  }

  /** A broadcast on the topic of any result makes the whole message wait. */
  #obstacle(tenant: TenantId, { message, outputs }: Ruling, context: PublishContext): Deferral {
    const { broadcasts } = this.#stage
    let wait = message === null ? null : broadcasts.obstacle(tenant, message, context)
    for (let i = 0; wait === null && i < outputs.length; i++)
      wait = broadcasts.obstacle(tenant, outputs[i]!.message, context)
    return wait
  }

  /** Stores those results of the rules that have RETAIN, and delivers none. Resolves to the result for the message itself. */
  async retain(tenant: TenantId, message: Message): Promise<RetainResult> {
    const ruling = this.#rules.run(ORIGINS.api, tenant, message, { isOnlyRetained: true })
    if (ruling instanceof Error) throw ruling
    const results = this.#resultsOf(tenant, ruling, null).filter((result) => result.message.retain)
    const store = (together: readonly Result[]) => {
      const reservation = this.#reserveRetained(tenant, together)
      return together.map(({ message: each, output }) =>
        output?.isBuiltIn
          ? this.#retainer.set(tenant, each).catch((error: Error) => {
              reportFailure(output, 'retain', error)
              return this.#retainer.deleteOutdated(tenant, each, error, false)
            })
          : this.#retainer.set(tenant, each, reservation),
      )
    }
    const writes = store(results.filter((result) => ruling.hold === null || !isHeld(result)))
    const held = new Promise<void>((resolve, reject) => {
      if (ruling.hold === null) return resolve()
      ruling.hold({
        input: message,
        outputs: ruling.outputs,
        hasPublisher: true,
        isComplete: false,
        awaitMatchLease: async () => null,
        route: (isWanted, routed) => {
          const wanted = this.#release(tenant, results.filter(isHeld), isWanted)
          Promise.all(store(wanted)).then(() => routed(null), routed)
        },
        finish: (error) => (error === null ? resolve() : reject(error)),
      })
    })
    const [first] = await Promise.all([...writes, held])
    return ruling.message?.retain ? (first as RetainResult) : 'unchanged'
  }

  /** Routes a message now, and its outputs when the rules have decided. All are checked and reserved first. */
  #passHeld(
    sent: Origin,
    tenant: TenantId,
    input: Message,
    ruling: Ruling,
    context: PublishContext,
    done: Published,
  ): Deferral {
    // An output suppresses later ones, so it must be stored whatever the tenant's durability.
    const origin: Origin = input.qos > 0 ? { ...sent, durability: 'commit' } : sent
    const whole = this.#dispatcher.begin({ ...sent, durability: 'commit' }, tenant, input, context, done)
    const [messageEnded, finish] = [whole.expect(), whole.expect()]
    whole.close()
    const first = this.#dispatcher.begin(origin, tenant, input, context, (error, matched) => {
      whole.matched += matched
      messageEnded(error)
      if (error !== null) messageFailed(error)
    })
    const results = this.#resultsOf(tenant, ruling, first.dedup)
    const [now, later] = [results.filter((result) => !isHeld(result)), results.filter(isHeld)]
    first.fits = this.#dispatcher.fitTogether(tenant, results.filter(isChecked))
    const refusal =
      this.#check(tenant, first.waits ? results : now, first) ?? this.#admitRetained(tenant, results, first)
    if (refusal instanceof Wait) return refusal
    if (refusal !== null) {
      whole.fail(refusal)
      return null
    }

    const endReservation = this.#dispatcher.reserve(tenant, later, input, first)
    const { retainAdmitted } = first
    const endRetained = retainAdmitted && this.#retainer.hold(tenant, retainedOf(later), retainAdmitted)
    let second: PublishCompletion | null = null
    const messageFailed = ruling.hold!({
      input,
      outputs: ruling.outputs,
      hasPublisher: origin.isRefusable,
      // A receiver that has the first attempt drops a repeat, whose outputs may differ.
      get isComplete() {
        return !context.dedup?.repeated && !second?.isPartial
      },
      awaitMatchLease: () => new Promise((resolve) => this.#stage.awaitMatchLease(tenant, { ...input }, resolve)),
      route: (isWanted, routed) => {
        endReservation()
        endRetained?.()
        second = this.#dispatcher.begin(
          origin,
          tenant,
          input,
          Object.assign({}, context, RELEASED),
          (error, matched) => {
            whole.matched += matched
            routed(error)
          },
        )
        second.fits = first.fits
        second.retainAdmitted = retainAdmitted
        second.isWatched = true
        const wanted = this.#release(tenant, later, isWanted)
        // A queue may have become stuck meanwhile. The message itself has been delivered by now.
        const full = this.#check(tenant, wanted, second)
        if (full === null) this.#deliver(origin, tenant, wanted, second)
        else second.fail(full instanceof QueueFull ? Object.assign(full, { isUndelivered: false }) : full)
        second.close()
      },
      // A quota that was lowered meanwhile drops the outputs. It cannot refuse a message that is delivered already.
      finish: (error) => void finish(origin.isRefusable && isOverQuota(error) ? null : error),
    })
    this.#deliver(origin, tenant, now, first)
    first.close()
    return null
  }

  /** Returns the wanted ones of the held outputs, and charges them to the tenant's rates. */
  #release(tenant: TenantId, held: readonly Result[], isWanted: (output: Output) => boolean): Result[] {
    const wanted = held.filter(({ output }) => isWanted(output!))
    for (const { message } of wanted) this.#rules.charge(tenant, message)
    return wanted
  }

  /** Returns the first refusal of any result. None may then be delivered. */
  #check(tenant: TenantId, results: readonly Result[], completion: PublishCompletion): Error | null {
    for (const result of results) {
      if (!isChecked(result)) continue
      const checked = this.#dispatcher.check(tenant, result.message, completion)
      if (checked instanceof Error) return checked
      result.skipsQueues = checked
    }
    return null
  }

  #admitRetained(tenant: TenantId, results: readonly Result[], completion: PublishCompletion): Error | Deferral {
    return results.some(isRetained) ? this.#retainer.admit(tenant, retainedOf(results), completion) : null
  }

  #reserveRetained(tenant: TenantId, results: readonly Result[]): RetainReservation | null {
    return results.some(isRetained) ? this.#retainer.reserve(tenant, retainedOf(results)) : null
  }

  #deliver(origin: Origin, tenant: TenantId, results: readonly Result[], completion: PublishCompletion): void {
    if (completion.retainAdmitted === null) completion.retainReservation = this.#reserveRetained(tenant, results)
    for (const { message, dedup, output, skipsQueues } of results) {
      completion.dedup = dedup
      if (output?.isBuiltIn) this.#routeBuiltIn(origin, tenant, message, output, completion)
      else this.#dispatcher.deliverChecked(tenant, message, completion, skipsQueues)
    }
  }

  /** Routes the output of a built-in rule. The acknowledgement waits for it, but does not depend on its outcome. */
  #routeBuiltIn(origin: Origin, tenant: TenantId, message: Message, output: Output, outer: PublishCompletion): void {
    const report = (field: Problem['field'], settle: (error: null) => void) => (error: Error | null) => {
      if (error !== null) reportFailure(output, field, error)
      settle(null)
    }
    if (message.retain) {
      const retained = report('retain', outer.expect())
      const stored = outer.storing(tenant, 1, message.payload.length)
      void this.#retainer
        .setReliably(tenant, { ...message, payload: Buffer.from(message.payload) })
        .then(() => retained(null), retained)
        .then(stored)
    }
    const context = { ...outer.context, dedup: outer.dedup }
    const routed = report('topic', outer.expect())
    const completion = this.#dispatcher.begin({ ...origin, isRefusable: false }, tenant, message, context, routed)
    void this.#dispatcher.route(tenant, message, this.#topics.match(tenant, message.topic), completion, false)
    outer.matched += completion.matched
    outer.context.broadcast = context.broadcast ?? null
    completion.close()
  }

  /** Returns the message, unless it is dropped, and then the outputs. */
  #resultsOf(tenant: TenantId, { message, outputs }: Ruling, input: DedupKey): Result[] {
    const messages = message === null ? [] : [message]
    for (const output of outputs) messages.push(output.message)
    separateTimestamps(messages)
    const first = messages.length - outputs.length
    return messages.map((each, i) => {
      const output = i < first ? null : outputs[i - first]!
      const dedup = output === null ? input : outputKey(input, output)
      return { message: this.#asOrdinary(tenant, each), dedup, output, skipsQueues: false }
    })
  }

  #asOrdinary(tenant: TenantId, message: Message): Message {
    return asOrdinary(this.#topics.prefixOf(tenant, message.topic), message)
  }
}

/** Gives the results of an earlier run the timestamp and the expiry that their input has after its wait. */
function renewed({ ruling, expirySeconds }: NonNullable<PublishContext['ruled']>, input: Message): Ruling {
  for (const message of [ruling.message, ...ruling.outputs.map((output) => output.message)]) {
    if (message === null) continue
    message.timestamp = input.timestamp
    if (message.expirySeconds === expirySeconds) message.expirySeconds = input.expirySeconds
  }
  return ruling
}

function reportFailure(output: Output, field: Problem['field'], error: Error): void {
  output.failed({ field, why: `the output failed: ${eventFailureReason(error)}` })
}

/** A built-in output cannot fail its input, so it meets the quotas on its own. */
function isChecked({ output }: Result): boolean {
  return !output?.isBuiltIn
}

function isRetained(result: Result): boolean {
  return result.message.retain && isChecked(result)
}

function retainedOf(results: readonly Result[]): Message[] {
  return results.filter(isRetained).map(({ message }) => message)
}

function isHeld({ output }: Result): boolean {
  return output !== null && !output.isBuiltIn
}
