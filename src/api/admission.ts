import type { ServerResponse } from 'node:http'
import { BrokerError } from '../base/errors.ts'
import type { Scheduler, WorkClass } from '../base/scheduling/scheduler.ts'
import type { Clock } from '../base/time/clock.ts'
import type { Grant } from '../rpc/access/api-access.ts'
import type { CallerMemory, Charge } from '../rpc/access/caller-memory.ts'
import { FairPool, type Holder, type Share } from '../rpc/access/fair-pool.ts'
import { headBytesOf } from '../rpc/access/input-meter.ts'
import { HttpError } from './problems.ts'

const REQUESTS_MAX = 4_096
/** Maximum total size of the bodies of all requests in progress. */
const BODIES_BYTES_MAX = 64 * 1024 * 1024
/** A body up to this size, such as that of a ban, is covered by its request's slot. */
const SMALL_BODY_BYTES = 512
/**
 * Maximum requests of one tenant that run or send their response at a time. This bounds its unread responses, and its
 * use of everything that handlers call, such as RPCs to other nodes.
 */
const TENANT_RUNNING_MAX = 16
/**
 * What a running request may read before its response is charged, such as a page of retained messages. With little
 * memory, a tenant runs only as many requests as fit into a quarter of it, and an operator as many as fit into all.
 */
const WORKING_BYTES = 1024 * 1024
/** The memory of a request, its response and its pending handler, besides the headers and the body. */
const REQUEST_BYTES = 8 * 1024
/** After its token is revoked, a client has this long to read a response that is already complete. */
const LINGER_MS = 5_000

/** Admission control for authenticated requests: divides request slots, body bytes, memory and processing time. */
export class Admission {
  readonly clock: Clock
  readonly scheduler: Scheduler
  readonly memory: CallerMemory
  readonly #requests = new FairPool({
    capacity: REQUESTS_MAX,
    reserve: REQUESTS_MAX / 4,
    refusal: 'Too many requests are in progress: retry later',
  })
  readonly #bodies = new FairPool({
    capacity: BODIES_BYTES_MAX,
    reserve: BODIES_BYTES_MAX / 4,
    refusal: 'Too many large requests are in progress: retry later',
  })
  /** By holder: the number of running requests, and the callbacks that start the waiting ones, oldest first. */
  readonly #lanes = new Map<string, { running: number; waiting: Set<() => void> }>()

  constructor(clock: Clock, scheduler: Scheduler, memory: CallerMemory) {
    this.memory = memory
    this.clock = clock
    this.scheduler = scheduler
  }

  /** Admits a request whose body may have up to `bodyBytes`, or throws OVERLOADED. */
  admit(response: ServerResponse, holder: Holder, grant: Grant, bodyBytes: number): AdmittedRequest {
    const request = new AdmittedRequest(this, response, holder, grant)
    request.take(this.#requests, 1)
    if (bodyBytes > SMALL_BODY_BYTES) request.take(this.#bodies, bodyBytes)
    request.charge.add(REQUEST_BYTES + headBytesOf(response.req) + bodyBytes)
    return request
  }

  /** Calls `start` once the holder may run another request. Returns a function that frees the place, or stops waiting. */
  enterLane({ key, isOperator }: Holder, start: () => void): () => void {
    const fitting = this.memory.bytesMax / WORKING_BYTES
    const lane = this.#lanes.getOrInsertComputed(key, () => ({ running: 0, waiting: new Set<() => void>() }))
    if (lane.running < (isOperator ? fitting : Math.min(TENANT_RUNNING_MAX, fitting / 4))) {
      lane.running++
      start()
    } else lane.waiting.add(start)
    return () => {
      if (lane.waiting.delete(start)) return
      const [next] = lane.waiting
      if (next !== undefined) {
        lane.waiting.delete(next)
        next()
      } else if (--lane.running === 0) this.#lanes.delete(key)
    }
  }
}

/**
 * One request from its headers on. It keeps its shares until its response has closed and its handler has returned, so
 * that a client cannot exceed a limit by disconnecting.
 */
export class AdmittedRequest {
  readonly holder: Holder
  readonly grant: Grant
  /** It can be evicted until the handler starts. */
  readonly charge: Charge
  readonly #admission: Admission
  readonly #response: ServerResponse
  readonly #shares: Share[] = []
  readonly #cleanups: (() => void)[] = []
  #isHandling = false
  #isClosed = false
  /** Why the request must not continue. */
  #failure: Error | null = null
  #stopWaiting: (() => void) | null = null
  #turnEndMs = 0
  /** Created on demand, because few handlers wait. */
  #aborter: AbortController | null = null

  constructor(admission: Admission, response: ServerResponse, holder: Holder, grant: Grant) {
    this.holder = holder
    this.grant = grant
    this.charge = admission.memory.open(holder, (error) => this.#fail(error))
    this.#admission = admission
    this.#response = response
    this.#cleanups.push(grant.watch((cause) => this.#onRevoked(cause)))
    response.once('close', () => {
      this.#isClosed = true
      // A change is carried out even if its client does not wait for the response.
      if (this.#isRead) this.#fail(disconnected())
      if (this.#isHandling) this.#aborter?.abort(disconnected())
      this.#releaseIfDone()
    })
  }

  /** Takes a share until the request ends. It can be evicted until the handler starts. */
  take(pool: FairPool, amount: number): void {
    this.#shares.push(pool.take(this.holder, amount, (error) => this.#fail(error)))
  }

  /**
   * Runs the request's handler in its holder's turn, if its token is still valid.
   * @param usesLane whether the request counts towards its holder's running requests
   */
  async run<Result>(usesLane: boolean, handler: () => Promise<Result>): Promise<Result> {
    if (this.#isClosed) throw disconnected()
    this.#isHandling = true
    try {
      if (usesLane && this.#failure === null) {
        await new Promise<void>((resolve) => {
          this.#stopWaiting = resolve
          this.#cleanups.push(this.#admission.enterLane(this.holder, resolve))
        })
      }
      await this.#takeTurn(this.holder.isOperator ? null : 'live')
      for (const share of this.#shares) share.pin()
      this.charge.pin()
      return await handler()
    } finally {
      this.#isHandling = false
      this.#releaseIfDone()
    }
  }

  /**
   * Charges a response until its client has read it. A read that is refused throws OVERLOADED. The result of a change is
   * sent in any case.
   */
  chargeResponse(bytes: number): void {
    if (bytes <= SMALL_BODY_BYTES || this.#isClosed) return
    if (this.#isRead && this.#response.statusCode < 400) this.charge.add(bytes)
    else this.charge.tryAdd(bytes)
  }

  /** See `ApiRequest.checkpoint`. */
  readonly checkpoint = async (): Promise<void> => {
    if (this.#failure !== null) throw this.#failure
    if (this.#admission.clock.monotonic() >= this.#turnEndMs) await this.#takeTurn('background')
  }

  /** See `ApiRequest.signal`. */
  readonly signal = (): AbortSignal => {
    this.#aborter ??= new AbortController()
    if (this.#failure !== null || this.#isClosed) this.#aborter.abort(this.#failure ?? disconnected())
    return this.#aborter.signal
  }

  get #isRead(): boolean {
    return this.#response.req.method === 'GET'
  }

  /** A request begins as live work, and continues as background work. It does not wait behind its tenant's connections. */
  async #takeTurn(workClass: WorkClass | null): Promise<void> {
    const { clock, scheduler } = this.#admission
    if (workClass !== null && this.#failure === null) await scheduler.turn(workClass, `\0api ${this.holder.key}`)
    if (this.#failure !== null) throw this.#failure
    if (!this.grant.isValid()) throw revoked()
    this.#turnEndMs = clock.monotonic() + scheduler.backgroundMs
  }

  /**
   * A read is aborted. A change stops at its next checkpoint, and otherwise responds with its result, so that a caller
   * can delete its own token.
   */
  #onRevoked(cause: Error = revoked()): void {
    const response = this.#response
    this.#fail(cause)
    if (response.writableEnded) this.#cleanups.push(this.#admission.clock.after(LINGER_MS, () => response.destroy()))
    else if (this.#isRead) response.destroy()
  }

  #fail(error: Error): void {
    this.#failure ??= error
    this.#stopWaiting?.()
    this.#aborter?.abort(error)
    // If the body is still arriving, the error makes Fastify stop reading it, respond, and close the connection.
    const { req } = this.#response
    if (!req.complete && req.listenerCount('error') > 0) req.emit('error', error)
  }

  #releaseIfDone(): void {
    if (this.#isHandling || !this.#isClosed) return
    for (const share of this.#shares) share.release()
    this.charge.release()
    for (const cleanup of this.#cleanups.splice(0)) cleanup()
  }
}

function disconnected(): BrokerError {
  return new BrokerError('CANCELLED', 'Request cancelled: the client disconnected')
}

function revoked(): HttpError {
  return new HttpError('TOKEN_NEEDED', 'Invalid token: it was deleted, changed or expired during the request')
}
