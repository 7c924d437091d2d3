import { splitLogin } from '../../auth/index.ts'
import type { LoginDiagnosis } from '../../plugin/contract.ts'
import type { LoginWait } from '../../plugin/login-wait.ts'
import { type Applicant, type ArrivingClient, BUSY, type Claim, type LaneKey, type Ticket } from '../admission/index.ts'
import { REASON } from '../codec/index.ts'
import type { Client } from '../connection/client-info.ts'
import type { ReadControl } from '../connection/read-control.ts'
import type { Dependencies } from '../dependencies.ts'
import type { Input } from '../session/effects.ts'

/**
 * Maximum time that a CONNECT waits in line for the tenant's connection rate limit. The wait also slows down a client
 * that retries as soon as it is refused.
 */
const RATE_WAIT_MS = 1_000
/**
 * The extra time that a CONNECT over the tenant's rate limit waits at low priority, after `RATE_WAIT_MS`, before it is
 * refused. Waiting is cheaper than refusing, because a refused client retries (benchmark `isolation`). The total stays
 * below a typical client timeout of 10 s, so that the client still receives the reason code.
 */
const STANDBY_MS = 7_000
/** How long a CONNECT that may be stale waits for its client's FIN. That follows our delayed ACK, which takes 40 ms. */
export const CLOSE_WAIT_MS = 100

const TOO_FAST = {
  type: 'refused',
  reasonCode: REASON.CONNECTION_RATE_EXCEEDED,
  reason: 'The tenant has exceeded its connection rate limit',
} as const

export type ArrivalDependencies = Dependencies<'admission' | 'auth' | 'clock' | 'scheduler'>

/** The client whose arrival is tracked. */
export interface Arriving extends Client, ArrivingClient {
  step(input: Input): void
  /** Extends the time that the client has to authenticate, because it has waited for the broker. */
  postponeDeadline(ms: number): void
}

export interface ArrivalReads extends ReadControl {
  readonly readBytes: number
  /** Makes a paused connection notice that its client closes it. */
  watchForClose(): void
  /** Closes the connection after an exception. */
  contain(error: unknown): void
}

/**
 * Leads one connection through admission control and its tenant's connection rate limit. It uses callbacks, because
 * promises for thousands of waiting connections would slow down garbage collection.
 */
export class Arrival implements Applicant {
  /** True while the connection waits for admission or its login, and if it ended that way. Its close then gets no event or log line. */
  isWaiting = false
  /** Why the login was refused, for its event. */
  diagnosis: LoginDiagnosis | undefined
  readonly #client: Arriving
  readonly #reads: ArrivalReads
  readonly #deps: ArrivalDependencies
  #ticket: Ticket | null
  #username: string | null = null
  #proceed: (() => void) | null = null

  /** @param ticket set if the listener has already had the connection admitted */
  constructor(client: Arriving, reads: ArrivalReads, deps: ArrivalDependencies, ticket: Ticket | null) {
    this.#client = client
    this.#reads = reads
    this.#deps = deps
    this.#ticket = ticket
  }

  get claim(): Claim {
    return { clientId: this.#client.clientId, address: this.#client.socket.remoteAddress }
  }

  get hasTicket(): boolean {
    return this.#ticket !== null
  }

  /** Calls `proceed` when the client may be authenticated. Call it when the CONNECT has arrived. */
  beforeLogin(username: string | null, proceed: () => void): void {
    const { admission } = this.#deps
    const { type, listener, remoteAddress } = this.#client.socket
    this.#username = username
    let next = proceed
    if (this.#ticket !== null) admission.resume(this.#ticket)
    else next = () => this.#enter(admission.lanes.ofClaim(listener, this.#naming(username), remoteAddress), proceed)
    // On the other listener types, a handshake has just shown that the client is there.
    if (type === 'tcp' && admission.expectsStaleConnects) this.#unlessClosed(next)
    else next()
  }

  /** Reports that the client's credentials were refused. */
  loginFailed(): void {
    const { listener, remoteAddress } = this.#client.socket
    this.#deps.admission.lanes.failed(listener, this.#naming(this.#username), remoteAddress)
  }

  /** Follows a login that has no immediate result, while reads are paused. Returns the function to call when it has one. */
  duringLogin(wait: LoginWait): () => void {
    const { admission, clock } = this.#deps
    const startedMs = clock.monotonic()
    wait.onBegin(() => {
      if (this.#client.session.state === 'closed') return
      this.end()
      this.isWaiting = true
      // A client that gives up must not be accepted later, because that would take over its newer connection.
      this.#reads.watchForClose()
    })
    return () => {
      const tookMs = clock.monotonic() - startedMs
      if (!wait.hasBegun) return admission.loginTook(tookMs)
      this.isWaiting = false
      this.#client.postponeDeadline(tookMs)
    }
  }

  /** Calls `proceed` when the authenticated client's session may be opened, or refuses the client. */
  afterLogin(username: string | null, proceed: () => void): void {
    const { admission, clock, scheduler } = this.#deps
    const client = this.#client
    const { tenant } = client
    const lane = admission.lanes.accepted(client.socket.listener, tenant)
    // A token or webhook can name another tenant than the user name did. The client then waits among that tenant's.
    // After a TLS handshake it does not, because the handshake would be wasted if the client gave up.
    if (!client.socket.secure && splitLogin(this.#naming(username) ?? '').tenant !== tenant) this.end()
    let waited = false
    let isDecided = false
    const decided = (granted: boolean) => {
      const resume = () => {
        if (client.session.state === 'closed') return
        try {
          if (!granted) client.step(TOO_FAST)
          else if (this.#ticket === null) this.#enter(lane, proceed)
          else proceed()
          this.#reads.resume()
        } catch (error) {
          this.#reads.contain(error)
        }
      }
      isDecided = true
      if (waited) scheduler.add('arrival', { tenant, continuesAsync: true, resume })
      else resume()
    }
    this.#reads.pause()
    client.quota.rates.connectsPerSecond.acquire(1, clock.monotonic() + RATE_WAIT_MS, decided, STANDBY_MS)
    // A client that waits for its tenant's rate limit must not keep other clients waiting.
    if (!isDecided) this.end()
    waited = true
  }

  /** Reports that the client has its CONNACK. */
  opened(): void {
    this.#deps.admission.opened(this.#ticket!, this.#client)
  }

  /** Gives up the connection's place, whether it waits or was admitted. */
  end(): void {
    const ticket = this.#ticket
    this.#ticket = null
    if (ticket !== null) this.#deps.admission.end(ticket)
  }

  onAdmitted(waitedMs: number): boolean {
    const proceed = this.#proceed!
    this.isWaiting = false
    this.#proceed = null
    this.#client.postponeDeadline(waitedMs)
    try {
      proceed()
      this.#reads.resume()
    } catch (error) {
      this.#client.closeOnError(error)
    }
    return true
  }

  onRefused(): void {
    this.#client.step({ type: 'refused', ...BUSY })
  }

  /** Returns the user name if it can name a tenant, and otherwise null, which stands for the default tenant. */
  #naming(username: string | null): string | null {
    return this.#deps.auth.tenantFromUser === false ? null : username
  }

  #unlessClosed(proceed: () => void): void {
    this.#wait(proceed)
    this.#deps.clock.after(CLOSE_WAIT_MS, () => {
      if (this.#client.session.state !== 'closed') this.onAdmitted(CLOSE_WAIT_MS)
    })
  }

  #enter(lane: LaneKey, proceed: () => void): void {
    this.#ticket = this.#deps.admission.enter(this, lane, this.#reads.readBytes)
    if (this.#ticket.phase === 'waiting') this.#wait(proceed)
    else proceed()
  }

  #wait(proceed: () => void): void {
    this.isWaiting = true
    this.#proceed = proceed
    this.#reads.pause()
    this.#reads.watchForClose()
  }
}
