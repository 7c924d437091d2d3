import { Fifo } from '../../base/collections/fifo.ts'
import { BrokerError } from '../../base/errors.ts'
import type { TenantId } from '../../model/ids.ts'
import type { Message } from '../../model/message.ts'
import type { Deferral, PublishContext } from './publish-completion.ts'

/** Maximum publishes that wait in this process. */
const WAITING_MAX = 100_000

/** A publish of an origin that has no connection to pause. */
export interface Call {
  tenant: TenantId
  message: Message
  context: PublishContext
  /** Passes the message to the publish stage. */
  pass(): Deferral
  fail(error: Error): void
}

type AwaitTurn = (tenant: TenantId, message: Message, done: (error: Error | null) => void) => void

/** Keeps a publisher's calls in order while the publish stage has deferred one of them. */
export class DeferredPublishes {
  readonly #awaitTurn: AwaitTurn
  readonly #lanes = new Map<string, Fifo<Call>>()
  #waiting = 0

  constructor(awaitTurn: AwaitTurn) {
    this.#awaitTurn = awaitTurn
  }

  /** Passes a publish now, or after its publisher's deferred ones. The caller has confirmed the match lease. */
  pass(call: Call): void {
    const behind = this.#lanes.size === 0 ? undefined : this.#lanes.get(keyOf(call))
    if (behind !== undefined) {
      if (this.#waiting < WAITING_MAX) this.#push(behind, call)
      else call.fail(new BrokerError('OVERLOADED', 'Cannot publish: too many messages wait for a quota; retry later'))
      return
    }
    const deferral = call.pass()
    if (deferral === null) return
    const lane = new Fifo<Call>()
    this.#lanes.set(keyOf(call), lane)
    this.#push(lane, call)
    void this.#drain(keyOf(call), lane, deferral)
  }

  #push(lane: Fifo<Call>, call: Call): void {
    lane.push(call)
    this.#waiting++
  }

  /** After a failure, the calls behind fail too. Otherwise each would wait for its own timeout. */
  async #drain(key: string, lane: Fifo<Call>, first: Deferral): Promise<void> {
    let deferral = first
    let failure: Error | null = null
    for (let call = lane.peek(); call !== undefined; call = lane.peek()) {
      const { tenant, message, context } = call
      await deferral
      if (context.storedSizes instanceof Error) failure = context.storedSizes
      failure ??= await new Promise<Error | null>((resolve) => this.#awaitTurn(tenant, message, resolve))
      if (failure !== null) call.fail(failure)
      deferral = failure === null ? call.pass() : null
      if (deferral !== null) continue
      lane.shift()
      this.#waiting--
    }
    this.#lanes.delete(key)
  }
}

function keyOf({ tenant, message }: Call): string {
  return `${tenant}\0${message.publisher}`
}
