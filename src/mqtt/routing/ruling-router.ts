/** Routes the results of the rules step. Hot path for topics that have a rule (benchmark: `rules`). */
import type { TenantId } from '../../base/ids.ts'
import type { Message } from '../../base/message.ts'
import { eventFailureReason } from '../../events/index.ts'
import type { RetainResult } from '../../retain/index.ts'
import type { Dispatcher } from './dispatcher.ts'
import type { Origin } from './origins.ts'
import { outputKey, separateTimestamps } from './outputs.ts'
import { asOrdinary } from './owned-prefixes.ts'
import type { PublishCompletion, PublishContext, Published } from './publish-completion.ts'
import type { Retainer } from './retainer.ts'
import type { Output, Problem, Ruling } from './rows.ts'
import type { RuleRunner } from './rule-runner.ts'
import type { Topics } from './topics.ts'

export class RulingRouter {
  readonly #rules: RuleRunner
  readonly #dispatcher: Dispatcher
  readonly #topics: Topics
  readonly #retainer: Retainer

  constructor(rules: RuleRunner, dispatcher: Dispatcher, topics: Topics, retainer: Retainer) {
    this.#rules = rules
    this.#dispatcher = dispatcher
    this.#topics = topics
    this.#retainer = retainer
  }

  /** Routes what the rules make of a message. All results share one acknowledgement, and meet no further rule. */
  pass(origin: Origin, tenant: TenantId, input: Message, context: PublishContext, done: Published): void {
    const ruling = this.#rules.run(tenant, input, context)
    if (ruling instanceof Error) return done(ruling, 0)
    const { message, outputs, undo } = ruling
    const completion = this.#dispatcher.begin(
      origin,
      tenant,
      input,
      context,
      undo === null ? done : undoing(undo, done),
    )
    if (outputs.length > 0) this.#routeAll(origin, tenant, ruling, completion)
    else if (message !== null) {
      const entry = this.#topics.match(tenant, message.topic)
      this.#dispatcher.route(tenant, this.#asOrdinary(tenant, message), entry, completion, true)
    }
    completion.close()
  }

  /** Stores those results of the rules that have RETAIN, and delivers none. Resolves to the result for the message itself. */
  async retain(tenant: TenantId, message: Message): Promise<RetainResult> {
    const ruling = this.#rules.run(tenant, message, {})
    if (ruling instanceof Error) throw ruling
    const messages = this.#messagesOf(tenant, ruling)
    const writes = messages.map((each, i) => {
      if (!each.retain) return null
      const output = ruling.outputs[i - messages.length + ruling.outputs.length]
      const write = this.#retainer.set(tenant, each)
      return output?.isBuiltIn ? write.catch((error: Error) => reportFailure(output, 'retain', error)) : write
    })
    const [first] = await Promise.all(writes)
    return ruling.message?.retain ? (first as RetainResult) : 'unchanged'
  }

  /** Routes a message and then its outputs. If one of them is refused, none is delivered. */
  #routeAll(origin: Origin, tenant: TenantId, ruling: Ruling, completion: PublishCompletion): void {
    const { dedup } = completion
    const messages = this.#messagesOf(tenant, ruling)
    const first = messages.length - ruling.outputs.length
    const excesses: boolean[] = []
    for (let i = 0; i < messages.length; i++) {
      if (i >= first && ruling.outputs[i - first]!.isBuiltIn) continue
      const checked = this.#dispatcher.check(tenant, messages[i]!, completion)
      if (checked instanceof Error) return completion.fail(checked)
      excesses[i] = checked
    }
    for (let i = 0; i < messages.length; i++) {
      const output = i < first ? null : ruling.outputs[i - first]!
      completion.dedup = output === null ? dedup : outputKey(dedup, output)
      if (output?.isBuiltIn) this.#routeBuiltIn(origin, tenant, messages[i]!, output, completion)
      else this.#dispatcher.deliverChecked(tenant, messages[i]!, completion, excesses[i]!)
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
    this.#dispatcher.route(tenant, message, this.#topics.match(tenant, message.topic), completion, false)
    outer.matched += completion.matched
    completion.close()
  }

  /** Returns the message, unless it is dropped, and then the outputs. */
  #messagesOf(tenant: TenantId, { message, outputs }: Ruling): Message[] {
    const messages = message === null ? [] : [message]
    for (const output of outputs) messages.push(output.message)
    separateTimestamps(messages)
    for (let i = 0; i < messages.length; i++) messages[i] = this.#asOrdinary(tenant, messages[i]!)
    return messages
  }

  #asOrdinary(tenant: TenantId, message: Message): Message {
    return asOrdinary(this.#topics.prefixOf(tenant, message.topic), message)
  }
}

function reportFailure(output: Output, field: Problem['field'], error: Error): void {
  output.failed({ field, why: `the output failed: ${eventFailureReason(error)}` })
}

function undoing(undo: () => void, done: Published): Published {
  return (error, matched) => {
    if (error !== null) undo()
    done(error, matched)
  }
}
