import type { TenantId } from '../../../domain/ids.ts'
import type { Message } from '../../../domain/message.ts'
import type { OriginName } from '../origins.ts'
import type { PublishContext, Published } from '../publish-completion.ts'
import type { PublisherQueue } from './publisher-queue.ts'
import { QueuedPublish, type QueueStage } from './queued-publish.ts'
import { Wait } from './wait.ts'

export interface CallTerms {
  done: Published
  /** Returns why this node may not route the message. */
  refusal(): Error | null
  /** Set while a node that is starting gets a moment to receive the rules. */
  rulesArrival: Promise<unknown> | null
  /** True if the message was given a turn together with its rates, which it must be charged before the next one is. */
  hadTurn: boolean
}

/** A message of an origin without a connection, in its queue. */
export class CalledPublish extends QueuedPublish {
  readonly #terms: CallTerms
  #hasFailed = false

  constructor(
    stage: QueueStage,
    origin: OriginName,
    tenant: TenantId,
    message: Message,
    context: PublishContext,
    terms: CallTerms,
  ) {
    super(stage, origin, tenant, message, context)
    this.#terms = terms
  }

  override attempt(queue: PublisherQueue): Wait | null {
    const { rulesArrival } = this.#terms
    this.#terms.rulesArrival = null
    const wait = rulesArrival === null ? super.attempt(queue) : Wait.for('first-rules', rulesArrival)
    const { routed } = this.context
    if (wait !== null || this.#hasFailed || routed === undefined) return wait
    if (queue.broadcast === null) routed()
    else queue.broadcast.whenEnded(routed)
    return null
  }

  protected override get hadTurn(): boolean {
    return this.#terms.hadTurn
  }

  protected refusal(): Error | null {
    return this.#terms.refusal()
  }

  protected finish(error: Error | null, matched: number): void {
    this.#hasFailed = error !== null
    this.#terms.done(error, matched)
  }
}
