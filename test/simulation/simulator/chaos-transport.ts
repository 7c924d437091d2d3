import { BrokerError, type ErrorCode } from '../../../src/base/errors.ts'
import type { Random } from '../../../src/base/time/clock.ts'
import type {
  BatchCallback,
  CommandBatch,
  QueryCallback,
  QueryRequest,
  RangeTransport,
} from '../../../src/kv/client/transport.ts'
import type { RangeDescriptor } from '../../../src/kv/range/coprocessor.ts'
import type { World } from './world.ts'

/** The probability of each fault per batch, in percent. The remaining batches are delivered normally. */
export interface ChaosRates {
  /** The batch is delayed by up to {@link delayMsMax}, which reorders batches. */
  delay: number
  delayMsMax: number
  /** The batch is refused with NOT_LEADER, EPOCH_MISMATCH or OVERLOADED, and not applied. */
  refuse: number
  /** The request is lost, so it is not applied. */
  loseRequest: number
  /** The batch is applied, but its response is lost. */
  loseAnswer: number
  /** The batch fails with TIMEOUT or UNAVAILABLE, and may or may not be applied. */
  doubt: number
  /** The batch is delivered a second time, up to {@link repeatMsMax} later. */
  repeat: number
  repeatMsMax: number
}

export const CHAOS_RATES: ChaosRates = {
  delay: 20,
  delayMsMax: 40,
  refuse: 8,
  loseRequest: 4,
  loseAnswer: 4,
  doubt: 6,
  repeat: 8,
  repeatMsMax: 3_000,
}

const REFUSALS: readonly ErrorCode[] = ['NOT_LEADER', 'EPOCH_MISMATCH', 'OVERLOADED']
const DOUBTS: readonly ErrorCode[] = ['TIMEOUT', 'UNAVAILABLE', 'NO_QUORUM']

export interface ChaosTarget<Command, Response, Query, Answer> {
  /** Returns the current store's transport, or null while the store is down. */
  transport(): RangeTransport<Command, Response, Query, Answer> | null
  /** Returns the last known range descriptors. */
  gossipedRanges(): readonly RangeDescriptor[]
  /** Called with the routing key of each command. */
  sawKey(key: Uint8Array): void
}

/** A transport that injects faults between the real range client and a store, to test the client's retries. */
export class ChaosTransport<Command, Response, Query, Answer>
  implements RangeTransport<Command, Response, Query, Answer>
{
  rates: ChaosRates
  /** How often each fault was injected. */
  readonly counts: Record<string, number> = {}
  readonly #world: World
  readonly #random: Random
  readonly #target: ChaosTarget<Command, Response, Query, Answer>

  constructor(world: World, target: ChaosTarget<Command, Response, Query, Answer>, rates: ChaosRates) {
    this.#world = world
    this.#random = world.random
    this.#target = target
    this.rates = rates
  }

  propose(store: string, batch: CommandBatch<Command>, answer: BatchCallback<Response>): void {
    for (const key of batch.keys) this.#target.sawKey(key)
    const refuse = (error: BrokerError) => answer(error, [])
    this.#send(
      (reply) =>
        this.#target.transport()?.propose(store, batch, (error, responses) => reply(() => answer(error, responses))),
      refuse,
      true,
    )
  }

  query(store: string, request: QueryRequest<Query>, answer: QueryCallback<Answer>): void {
    this.#send(
      (reply) => this.#target.transport()?.query(store, request, (error, value) => reply(() => answer(error, value))),
      (error) => answer(error, null),
      false,
    )
  }

  knownRanges(): readonly RangeDescriptor[] {
    return this.#target.gossipedRanges()
  }

  schedule(flush: () => void): void {
    this.#world.defer(flush)
  }

  #send(
    forward: (reply: (deliver: () => void) => void) => void,
    refuse: (error: BrokerError) => void,
    repeatable: boolean,
  ): void {
    const { rates } = this
    const later = (maxMs: number, work: () => void) => this.#world.clock.after(this.#random.float() * maxMs, work)
    const pass = () => forward((deliver) => later(rates.delayMsMax / 4, deliver))
    const silent = () => forward(() => {})
    if (this.#happens('repeat', repeatable ? rates.repeat : 0)) later(rates.repeatMsMax, silent)
    if (this.#happens('loseRequest', rates.loseRequest)) return
    if (this.#happens('loseAnswer', rates.loseAnswer)) silent()
    else if (this.#happens('refuse', rates.refuse)) later(rates.delayMsMax, () => refuse(this.#error(REFUSALS)))
    else if (this.#happens('doubt', rates.doubt)) {
      if (this.#random.below(2) === 0) silent()
      later(rates.delayMsMax, () => refuse(this.#error(DOUBTS)))
    } else if (this.#happens('delay', rates.delay)) later(rates.delayMsMax, pass)
    else pass()
  }

  #happens(name: string, percent: number): boolean {
    const happens = percent > 0 && this.#random.float() * 100 < percent
    if (happens) this.counts[name] = (this.counts[name] ?? 0) + 1
    return happens
  }

  #error(codes: readonly ErrorCode[]): BrokerError {
    const code = codes[this.#random.below(codes.length)]!
    this.counts[code] = (this.counts[code] ?? 0) + 1
    const hint = code === 'EPOCH_MISMATCH' ? { descriptors: this.knownRanges() } : null
    return new BrokerError(code, `Injected fault: ${code}`, { hint })
  }
}
