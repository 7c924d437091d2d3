import type { QoS } from '../../domain/message.ts'
import type { Dependencies } from '../dependencies.ts'
import type { ClientQueue } from '../inbound/client-queue.ts'
import type { Transport } from '../listener/index.ts'
import type { ClientInfo } from './client-info.ts'
import type { ReadAhead } from './read-ahead.ts'

/**
 * Maximum time in ms to read the rest of a closed connection's input. The limit is short because a reconnecting client
 * with a will must wait for that, to see whether a DISCONNECT discards the will.
 */
const REST_OF_INPUT_MS = 1_000

/** The connection that parses the input. */
export interface InputParser {
  /** True while a rate holds the client's input or its queue. */
  readonly waitsForRate: boolean
  readonly isInputOver: boolean
  /** Adds bytes from the socket to `ahead`. */
  takeRest(ahead: ReadAhead, chunk: Buffer): void
  parseRest(): void
  dropInput(): void
}

/**
 * What a connection had read, but not routed, when its session closed: the packets in `ahead` and the publishes in its
 * queue. They keep to their rates until a will, the client's next connection or a stop waits for them.
 */
export class ClosedInput {
  /** Resolves when the socket has been read to its end, with true if a DISCONNECT there withdraws the will. */
  restRead: Promise<boolean> | null = null
  /** True while the socket is still read. */
  isReading = false
  readonly #parser: InputParser
  readonly #client: Pick<ClientInfo, 'tenant' | 'clientId'>
  readonly #inbound: { readonly queue: ClientQueue | null }
  readonly #deps: Dependencies<'clock' | 'defer' | 'events'>
  /** Null if no input was left. */
  readonly #ahead: ReadAhead | null
  #isReplaced = false
  /** True once no publish may wait for a rate. */
  #isAwaited = false
  /** True once the input was dropped for a rate. What the socket still has is counted too. */
  #isDropped = false
  #onRouted: (() => void) | null = null

  constructor(
    parser: InputParser,
    client: Pick<ClientInfo, 'tenant' | 'clientId'>,
    inbound: { readonly queue: ClientQueue | null },
    deps: Dependencies<'clock' | 'defer' | 'events'>,
    ahead: ReadAhead | null,
  ) {
    this.#parser = parser
    this.#client = client
    this.#inbound = inbound
    this.#deps = deps
    this.#ahead = ahead
  }

  /** True while publishes are left, in the input or in the queue. */
  get hasPublishes(): boolean {
    return Boolean(this.#ahead?.bytes) || this.#inbound.queue?.isEmpty === false
  }

  /**
   * Collects what the socket still has.
   * @param transport null if the socket has closed
   * @param wasPaused false if the next I/O poll delivers all remaining input
   */
  read(transport: Transport | null, wasPaused: boolean): void {
    const ahead = this.#ahead!
    const { clock, defer } = this.#deps
    let resolve!: (isDisconnected: boolean) => void
    this.restRead = new Promise((settle) => {
      resolve = settle
    })
    if (transport === null || ahead.hasEnded) return resolve(ahead.isDisconnected)
    this.isReading = true
    const done = () => {
      if (!this.isReading) return
      this.isReading = false
      cancel()
      transport.onData = () => {}
      resolve(ahead.isDisconnected)
      if (this.#isDropped) this.#countDropped()
      if (this.#isReplaced) this.replaced()
      this.#parser.parseRest()
    }
    const cancel = clock.after(REST_OF_INPUT_MS, done)
    transport.onData = (chunk) => {
      this.#parser.takeRest(ahead, chunk)
      if (ahead.hasEnded) done()
    }
    transport.onClose = done
    if (!wasPaused) defer(() => defer(done))
  }

  /** Resolves at the call of {@link routed}. */
  whenRouted(): Promise<void> {
    return new Promise((resolve) => (this.#onRouted = resolve))
  }

  /** Called when no input is left, and the queue is empty. */
  routed(): void {
    this.#onRouted?.()
  }

  /**
   * Called when the client has connected again. That client has lost this connection and retransmits what it needs, so the
   * input that is not in the queue yet is dropped. It is kept if the client has said DISCONNECT, or has had a PINGRESP for
   * a ping in it.
   */
  replaced(): void {
    this.#isReplaced = true
    const ahead = this.#ahead
    if (this.isReading || ahead === null || ahead.hasEnded || ahead.isAnswered) return
    if (this.#parser.waitsForRate) this.#dropInputForRate()
    else this.#parser.dropInput()
  }

  /** Called when a will, a publish of the client's next connection or a stop waits for the publishes. */
  awaited(): void {
    this.#isAwaited = true
    this.held()
  }

  /** Called when backpressure begins to hold the input or the queue. The check runs later, outside of both. */
  held(): void {
    if (this.#isAwaited) queueMicrotask(() => this.#dropIfRated())
  }

  /** Drops the publish that waits for a rate and all later ones, so that those that were routed have no gap. */
  #dropIfRated(): void {
    if (!this.#parser.waitsForRate) return
    this.#dropInputForRate()
    this.#inbound.queue?.dropIfRated()
  }

  #dropInputForRate(): void {
    if (this.#parser.isInputOver) return
    this.#isDropped = true
    this.#parser.dropInput()
    this.#countDropped()
  }

  /** These packets were never parsed, so their topics are unknown. */
  #countDropped(): void {
    const { tenant, clientId } = this.#client
    for (const [qos, count] of this.#ahead!.takeSkipped().entries())
      if (count > 0) this.#deps.events.drop('rate', tenant, clientId, '', qos as QoS, count)
  }
}
