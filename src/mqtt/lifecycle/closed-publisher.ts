/**
 * Keeps a client's messages in order from one connection to the next, without making its CONNECT wait.
 *
 *     publishes of the old connection -> its will -> publishes of the new connection
 *
 * A closed connection normally keeps its session until its publishes have finished. If the session is wanted earlier,
 * the connection *holds* its client id in every process instead, and the will and the next connection's publishes wait
 * for that. They wait for no rate: `ClosedInput` then drops the publishes that do.
 */

import { within } from '../../base/time/clock.ts'
import type { InboxId } from '../../domain/ids.ts'
import { REASON } from '../codec/index.ts'
import type { ClientInfo } from '../connection/client-info.ts'
import type { ClosedInput } from '../connection/closed-input.ts'
import type { ReadControl } from '../connection/read-control.ts'
import type { Dependencies } from '../dependencies.ts'
import type { Inbound } from '../inbound/inbound.ts'
import { ANNOUNCE_MS_MAX } from '../routing/waiting/client-id-holds.ts'
import type { Initiator } from '../session/effects.ts'

/**
 * When a closed connection's publishes have left its queue, some may still be in flight. The client's will and next
 * connection follow once they have finished, or after this many ms.
 */
export const SETTLE_MS = 1000

/** The broker has closed the connection although the client did nothing wrong. */
const BLAMELESS: readonly number[] = [
  REASON.SESSION_TAKEN_OVER,
  REASON.SERVER_SHUTTING_DOWN,
  REASON.USE_ANOTHER_SERVER,
  REASON.SERVER_MOVED,
  REASON.SERVER_BUSY,
  REASON.SERVER_UNAVAILABLE,
  REASON.QUOTA_EXCEEDED,
]
const EXPELLED: readonly number[] = [REASON.NOT_AUTHORIZED, REASON.BANNED, REASON.ADMINISTRATIVE_ACTION]

type ClosedDependencies = Dependencies<'clients' | 'clock' | 'inbox' | 'router'>
type Client = Pick<ClientInfo, 'tenant' | 'clientId' | 'session'>

/**
 * Returns what becomes of a closing connection's input. `routed`: its publishes are routed, also those not parsed yet.
 * `ended`: only those in its queue are. `expelled`: none is.
 */
export function inputAfter(close: { initiator: Initiator; reasonCode: number }): 'routed' | 'ended' | 'expelled' {
  if (close.initiator !== 'broker') return 'routed'
  if (EXPELLED.includes(close.reasonCode)) return 'expelled'
  return BLAMELESS.includes(close.reasonCode) ? 'routed' : 'ended'
}

/** The publishes of a closed connection, until they have finished. */
export class ClosedPublisher {
  /** Set if the session was released before they had finished. */
  finished: Promise<void> | null = null
  readonly #deps: ClosedDependencies
  readonly #client: Client
  readonly #inbound: Inbound
  readonly #input: ClosedInput
  readonly #routed: Promise<void> | null
  #onHurry: (() => void) | null = null
  /** True if the client's input ended with a DISCONNECT. */
  #hasDisconnected = false

  /** @param routed resolves when they have left the client's queue, and is null if they have */
  constructor(
    deps: ClosedDependencies,
    client: Client,
    inbound: Inbound,
    input: ClosedInput,
    routed: Promise<void> | null,
  ) {
    this.#deps = deps
    this.#client = client
    this.#inbound = inbound
    this.#input = input
    this.#routed = routed
  }

  /**
   * Resolves when the session may be released. Null if it may now.
   * @param willDueInMs null if the connection leaves no will
   */
  beforeRelease(initiator: Initiator, willDueInMs: number | null): Promise<unknown> | null {
    this.#hasDisconnected = initiator === 'client'
    void this.#input.restRead?.then((isFound) => (this.#hasDisconnected ||= isFound))
    if (this.#routed !== null) return this.#routeOrHandOver(this.#routed, willDueInMs)
    return this.#inbound.receivedMessages === 0 ? null : this.#settle(willDueInMs !== null)
  }

  /** Called when someone waits for the session, such as the client's next connection. */
  hurry(): void {
    this.#onHurry?.()
  }

  async #routeOrHandOver(routed: Promise<void>, willDueInMs: number | null): Promise<void> {
    const { clock, router } = this.#deps
    const { tenant, clientId } = this.#client
    const { restRead } = this.#input
    const hasWill = willDueInMs !== null
    const awaited = () => this.#input.awaited()
    const willDue = async () => (await restRead) !== true && awaited()
    // A delayed will that is due after the release waits behind the hold, which reports that.
    const cancelTimer = willDueInMs ? clock.after(willDueInMs, willDue) : null
    if (willDueInMs === 0) void willDue()
    await Promise.race([routed, new Promise<void>((resolve) => (this.#onHurry = resolve))])
    cancelTimer?.()
    // The will needs that wait anyway, and it is often all that is left.
    const keepsWill = hasWill && (await restRead) !== true
    // The handover drops QoS 2 publishes, which a client that has left on purpose may never retransmit. Most wait only
    // for the commit of their numbers.
    if (this.#hasDisconnected) await this.#inbound.qos2Settled(ANNOUNCE_MS_MAX)
    if (!this.#inbound.link.takesPublishes) return await this.#settle(hasWill)
    this.#inbound.handOver()
    this.finished = routed.then(() => this.#settle(true))
    void this.finished.then(router.calls.hold(tenant, clientId, awaited))
    await (router.clientIdHolds.announce(tenant, clientId, this.finished, awaited) ??
      (keepsWill ? this.#cutShort(routed) : null))
  }

  /**
   * An older node cannot be told to hold the client id, and would publish the will immediately. The client's next CONNECT
   * must not wait for a rate, so the publishes that are not routed soon are lost with their connection.
   */
  async #cutShort(routed: Promise<void>): Promise<void> {
    await within(this.#deps.clock, ANNOUNCE_MS_MAX, routed)
    this.#inbound.link.dropInput()
    this.#inbound.discard()
    await this.finished
  }

  /** @param isFollowedElsewhere true if another process may publish the client's next message */
  async #settle(isFollowedElsewhere: boolean): Promise<void> {
    const { clock, clients } = this.#deps
    const settled = this.#inbound.settled(SETTLE_MS)
    if (settled !== null) await settled
    const stored = this.#inbound.storeRouted()
    const isInFlight = isFollowedElsewhere && this.#inbound.hasForwarded
    const flushed = isInFlight ? clients.flushed?.() : undefined
    if (stored !== null || flushed !== undefined) await within(clock, SETTLE_MS, Promise.all([stored, flushed]))
  }
}

/**
 * Keeps a new connection's publishes behind those of the client's earlier connections, and behind their wills. Its
 * "online" message must not overtake "offline". While a will is being published, its other packets wait too.
 */
export function followEarlier(
  { router, inbox }: ClosedDependencies,
  client: Client,
  connection: ReadControl & { readonly takesPublishes: boolean },
  inbound: Inbound,
  { willPending = false }: { willPending?: boolean },
): void {
  const { tenant, clientId } = client
  const earlier = router.calls.flushed(tenant, clientId)
  if (earlier === null && !willPending) return
  let queue = inbound.ensureQueue()
  const reads: ReadControl = {
    pause() {
      queue = inbound.ensureQueue()
      queue.pause()
      connection.pause()
    },
    resume() {
      queue.resume()
      connection.resume()
    },
  }
  const key = { tenant, inbox: clientId as InboxId }
  // This call awaits `earlier` first, so its pause begins before the one below ends.
  if (willPending) void inbox.keepBehindWills(key, { reads, earlier, isConnected: () => connection.takesPublishes })
  if (earlier === null) return
  queue.follow(earlier, router.calls.holdsOf(tenant, clientId))
}
