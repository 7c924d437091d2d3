import { BrokerError, errorMessage } from '../../base/errors.ts'
import { endIfInvariant } from '../../base/net/fault-boundary.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { ApiCaller } from '../access/api-access.ts'
import type { CallContext } from './contract.ts'
import type { Handler, Method } from './method.ts'
import type { CallLimits } from './transport.ts'

/** One run of a server method in this process. */
export interface Invocation extends CallLimits {
  method: Method
  handler: Handler
  request: object
  caller: ApiCaller | null
  from?: CallContext['from']
  charge?: CallContext['charge']
  clock: Clock
}

/** The failure of a method that has thrown anything but a BrokerError. That is its `cause`. */
export class HandlerBug extends BrokerError {}

/** Runs a unary method. It fails at the deadline or on cancellation, even if the method is still running. */
export async function invokeUnary(invocation: Invocation): Promise<object> {
  const call = new RunningCall(invocation)
  try {
    return (await call.wait(() => invocation.handler(invocation.request, call.context))) as object
  } finally {
    call.end()
  }
}

/** Runs a streaming method. The next response is produced only when the consumer requests it. */
export async function* invokeStream(invocation: Invocation): AsyncGenerator<object> {
  const call = new RunningCall(invocation)
  let responses: AsyncIterator<object> | undefined
  const next = () => {
    responses ??= (invocation.handler(invocation.request, call.context) as AsyncIterable<object>)[
      Symbol.asyncIterator
    ]()
    return responses.next()
  }
  try {
    for (let result = await call.wait(next); !result.done; result = await call.wait(next)) yield result.value
  } finally {
    call.end()
    // Close the response generator without awaiting it. A generator handles `return` only after its pending `next` has
    // settled, so waiting could hang.
    responses?.return?.().catch(() => {})
  }
}

/** Enforces the deadline and the cancellation of one call. */
export class RunningCall {
  readonly context: CallContext
  readonly #aborter = new AbortController()
  readonly #release: () => void
  readonly #name: string
  #interrupt: (error: unknown) => void = () => {}

  constructor({ method, caller, from, charge, deadlineMs, signal, clock }: Omit<Invocation, 'handler' | 'request'>) {
    this.#name = method.name
    this.context = { caller, from, charge, deadlineMs, signal: this.#aborter.signal }
    const cancel = () => this.#abort(cancellationOf(method, signal!))
    const expire = () => this.#abort(timeoutOf(method, deadlineMs))
    const cancelTimer = Number.isFinite(deadlineMs) ? clock.after(deadlineMs, expire) : null
    if (signal?.aborted) cancel()
    signal?.addEventListener('abort', cancel)
    this.#release = () => {
      cancelTimer?.()
      signal?.removeEventListener('abort', cancel)
    }
  }

  /**
   * Runs one asynchronous step of an RPC handler and waits for its result. Any error is converted to a BrokerError, so
   * that only a broken invariant ends the process.
   */
  async wait<Result>(step: () => Result | Promise<Result>): Promise<Result> {
    try {
      this.#aborter.signal.throwIfAborted()
      return await new Promise<Result>((resolve, reject) => {
        this.#interrupt = reject
        Promise.resolve(step()).then(resolve, reject)
      })
    } catch (cause) {
      if (cause instanceof BrokerError) throw cause
      endIfInvariant(cause)
      throw new HandlerBug('UNAVAILABLE', `Cannot handle ${this.#name}: ${errorMessage(cause)}`, { cause })
    }
  }

  end(): void {
    this.#release()
    this.#aborter.abort()
  }

  #abort(error: BrokerError): void {
    this.#interrupt(error)
    this.#aborter.abort(error)
  }
}

export function timeoutOf(method: Method, deadlineMs: number): BrokerError {
  return new BrokerError('TIMEOUT', `No response to ${method.name} within ${Math.round(deadlineMs)} ms`)
}

/** Returns the error of a call whose signal was aborted: the abort reason if it is a BrokerError, or CANCELLED. */
export function cancellationOf(method: Method, { reason }: AbortSignal): BrokerError {
  return reason instanceof BrokerError ? reason : new BrokerError('CANCELLED', `${method.name} was cancelled`)
}
