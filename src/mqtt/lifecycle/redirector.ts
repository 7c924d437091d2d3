import { BackgroundTask } from '../../base/scheduling/background-task.ts'
import type { Scheduler } from '../../base/scheduling/scheduler.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { TenantId } from '../../domain/ids.ts'
import type { MoveLocalConnectionsRequest } from '../../rpc/generated/node.ts'
import { REASON } from '../codec/index.ts'
import type { Client } from '../connection/client-info.ts'
import type { Refusal } from '../session/effects.ts'

/** A request to redirect connections to other nodes. */
export type RedirectRequest = MoveLocalConnectionsRequest

/** The rate and the target servers of a drain. `isSlow` means that the node drains itself because it is slow. */
export type DrainOrder = Pick<RedirectRequest, 'perSecond' | 'to'> & { isSlow?: boolean | undefined }

/** The methods of {@link Redirector} that are used to drain a node and to rebalance connections. */
export type RedirectControl = Pick<Redirector, 'progress' | 'begin' | 'stop' | 'drain' | 'reopen'>

/** The part of a client's connection that is needed to choose it for a redirect and to close it. */
interface Redirectable extends Pick<Client, 'tenant' | 'session' | 'disconnect'> {
  readonly openedAtMs: number
  readonly willDelaySeconds: number | null
}

type Connections = Iterable<Redirectable> & { readonly size: number }

const TICK_MS = 100
/**
 * While the node is draining, the interval between passes over its connections. Later passes catch clients that were
 * still connecting.
 */
const PASS_MS = 1_000
/** Maximum redirected clients whose sessions are still being closed. More would only queue before other clients' writes. */
export const CLOSING_MAX = 1_024
/** A session stops counting after this time, so that a range without a quorum cannot stop a drain. */
export const CLOSING_MS_MAX = 3_000

/**
 * Closes connections at a limited rate, so that their clients reconnect to another node. MQTT 5 clients get a reason
 * code and a server reference; MQTT 3.x clients are just disconnected. Clients whose will has no delay go last. One
 * request never disconnects a client twice, even if it reconnects to this node.
 */
export class Redirector {
  readonly #connections: Connections
  readonly #clock: Clock
  readonly #scheduler: Scheduler
  readonly #isPlacedByPlugin: (tenant: TenantId) => boolean
  #request: RedirectRequest | null = null
  #beganMs = 0
  #candidates: Iterator<Redirectable | null> = [].values()
  #tokens = 0
  /** The redirected clients whose sessions are being closed, each with the time of its redirect, oldest first. */
  readonly #closing = new Map<Redirectable, number>()
  readonly #ticks: BackgroundTask
  #moved = 0
  /** The redirect rate and target servers while the node is draining, and null otherwise. */
  #draining: DrainOrder | null = null
  #refused = 0
  /** The number of clients redirected to other nodes since the process started. */
  #movedTotal = 0

  /**
   * @param isPlacedByPlugin returns true if the balancer plugin decides where a tenant's clients connect. Such clients
   * are redirected only when the node is drained.
   */
  constructor(
    connections: Connections,
    { clock, scheduler }: { clock: Clock; scheduler: Scheduler },
    isPlacedByPlugin: (tenant: TenantId) => boolean,
  ) {
    this.#connections = connections
    this.#clock = clock
    this.#scheduler = scheduler
    // Between the passes of a drain there is no request.
    this.#ticks = new BackgroundTask(
      clock,
      () => void (this.#request === null ? this.drain(this.#draining!) : this.#tick()),
    )
    this.#isPlacedByPlugin = isPlacedByPlugin
  }

  get movedTotal(): number {
    return this.#movedTotal
  }

  /** How many connections the current redirect request may still close, and how many it has closed. */
  get progress(): { left: number; moved: number } {
    return { left: this.#request === null ? 0 : this.#request.count - this.#moved, moved: this.#moved }
  }

  /**
   * Starts redirecting clients to other nodes, replacing any current redirect request. Ignored while the node is
   * draining.
   */
  begin(request: RedirectRequest): void {
    if (this.#draining === null) this.#begin(request)
  }

  stop(): void {
    if (this.#draining === null) this.#end()
  }

  /** Drains the node: redirects all clients, also those that connect later, until {@link reopen}. */
  drain(drain: DrainOrder): void {
    this.#draining = drain
    this.#begin({ ...drain, count: this.#connections.size, keep: 0 })
  }

  /** Ends the node's drain: stops redirecting clients and accepts new ones again. */
  reopen(): void {
    this.#draining = null
    this.#end()
  }

  /** Returns the refusal for new clients while the node is draining, and null otherwise. */
  refusal(): Refusal | null {
    if (this.#draining === null) return null
    const { to } = this.#draining
    const serverReference = to.length === 0 ? undefined : to[this.#refused++ % to.length]!.reference
    const refusal = this.#reasonFor(serverReference)
    return serverReference === undefined ? refusal : { ...refusal, serverReference }
  }

  #begin(request: RedirectRequest): void {
    this.#end()
    this.#request = request
    this.#beganMs = this.#clock.monotonic()
    this.#candidates = this.#candidatesInOrder()
    this.#moved = 0
    // A token bucket limits the rate of redirects. Start with one token, so that the first client is redirected
    // immediately, however low the rate is.
    this.#tokens = 1
    this.#tick()
  }

  #end(): void {
    this.#request = null
    this.#ticks.cancel()
  }

  #endPass(): void {
    this.#end()
    if (this.#draining !== null) this.#ticks.wake(PASS_MS)
  }

  #tick(): void {
    const request = this.#request!
    const candidates = this.#candidates
    const untilMs = this.#clock.monotonic() + this.#scheduler.backgroundMs
    while (this.#tokens >= 1 && this.#mayClose()) {
      const next = this.#connections.size <= request.keep || this.#moved >= request.count ? null : candidates.next()
      if (next === null || next.done) return this.#endPass()
      if (next.value !== null) {
        this.#tokens--
        this.#move(next.value, request)
      } else if (this.#clock.monotonic() > untilMs) {
        const resume = () => this.#request !== null && this.#candidates === candidates && this.#tick()
        return this.#scheduler.add('background', { tenant: '\0redirects', resume })
      }
    }
    // Tokens that could not be used are not saved up.
    this.#tokens = Math.min(this.#tokens, 1) + (request.perSecond * TICK_MS) / 1_000
    this.#ticks.wake(TICK_MS)
  }

  #move(connection: Redirectable, request: RedirectRequest): void {
    const reference = referenceAt(request, this.#moved)
    this.#moved++
    this.#movedTotal++
    const { reasonCode, reason } = this.#reasonFor(reference)
    const closed = () => void this.#closing.delete(connection)
    this.#closing.set(connection, this.#clock.monotonic())
    connection.disconnect(reasonCode, reason, reference).then(closed, closed)
  }

  #mayClose(): boolean {
    if (this.#closing.size < CLOSING_MAX) return true
    const [oldest, sinceMs] = this.#closing.entries().next().value!
    return this.#clock.monotonic() - sinceMs >= CLOSING_MS_MAX && this.#closing.delete(oldest)
  }

  /** Slowness is a temporary fault, so a client that is given no other address gets a code that it retries. */
  #reasonFor(reference: string | undefined): { reasonCode: number; reason: string } {
    if (this.#draining?.isSlow) {
      const reasonCode = reference === undefined ? REASON.SERVER_BUSY : REASON.USE_ANOTHER_SERVER
      return { reasonCode, reason: 'The node is much slower than its peers: connect to another' }
    }
    const reason = this.#draining === null ? 'Rebalancing connections between nodes' : 'The node is draining'
    return { reasonCode: REASON.USE_ANOTHER_SERVER, reason }
  }

  /**
   * Yields the connections to redirect to other nodes: those accepted before the request began. Clients whose will has
   * no delay come last, because disconnecting them publishes the will. Otherwise, MQTT 5 clients come first. Yields
   * null for every other connection, so that the scan can pause.
   */
  *#candidatesInOrder(): Generator<Redirectable | null> {
    for (const willFires of [false, true]) {
      for (const isVersion5 of [true, false]) {
        for (const connection of this.#connections) {
          const { session, tenant, openedAtMs, willDelaySeconds } = connection
          const isCandidate =
            session.state === 'open' &&
            openedAtMs < this.#beganMs &&
            (this.#draining !== null || !this.#isPlacedByPlugin(tenant)) &&
            (willDelaySeconds === 0) === willFires &&
            (session.agreement!.version === 5) === isVersion5
          yield isCandidate ? connection : null
        }
      }
    }
  }
}

/** Returns the MQTT 5 Server Reference (the address to reconnect to) for the `index`th redirected connection. */
function referenceAt({ to }: RedirectRequest, index: number): string | undefined {
  let before = 0
  for (const { reference, count } of to) {
    before += count
    if (index < before) return reference
  }
  return undefined
}
