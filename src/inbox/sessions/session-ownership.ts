import { BrokerError } from '../../base/errors.ts'
import type { Scheduler } from '../../base/scheduling/scheduler.ts'
import type { Clock, Random } from '../../base/time/clock.ts'
import { crossed, THRESHOLD_DEFAULTS, thresholds } from '../../domain/thresholds.ts'
import { WriteWindow } from '../../kv/flow/write-window.ts'
import type { AttachRequest, InboxHead } from '../contract.ts'
import type { InboxLeaseHolder } from '../leases/lease-holder.ts'
import type { InboxRanges } from '../ranges.ts'
import { nameOf } from '../store/schema.ts'
import type { Response } from '../store/tables.ts'
import type { AttachCommand, AttachResponse, DetachCommand } from './store/types.ts'

export const DETACHES_IN_FLIGHT_MAX = THRESHOLD_DEFAULTS.detachesInFlightMax
const DETACHES = '\0detaches'

export interface SessionOwnershipOptions {
  ranges: InboxRanges
  clock: Clock
  random: Random
  scheduler: Scheduler
  /** The leases that permit this node to serve persistent sessions. */
  leases: InboxLeaseHolder
}

type Connecting = Pick<AttachRequest, 'lost' | 'suspend' | 'left' | 'waitedMs'>

/** What became of an attempt to end a session on a dead node. A persistent session is never ended that way. */
type Abandonment = 'ended' | 'held' | 'persistent'

/**
 * Time that a CONNECT waits for this node's lease, so that it is answered within 5 s even if the session's range is
 * unreachable. It gets at least `LEASE_WAIT_MS_MIN`, even if it has used up that time waiting for other nodes.
 */
export const LEASE_WAIT_MS = 4_000
const LEASE_WAIT_MS_MIN = 1_000
/**
 * The options of an attach or a detach. It waits for a slow range, because a retry would only queue behind it, but fails
 * as soon as this node is cut off. Its failure does not affect the publishes of connected clients.
 */
export const COMMAND_OPTIONS = { deadlineMs: 20_000, independent: true } as const
/** Timeout for looking up the node that holds a session. */
const HEAD_MS = 4_000
/**
 * Maximum time that a CONNECT waits for another node to release the client's session, by closing its old connection or
 * by being marked as failed.
 */
export const FREE_MS = 15_000
/**
 * Interval in ms at which a connecting client's node retries to take over a session that another node still holds. Each
 * retry also tells the leader of the session's range that a client is waiting. The interval is shortened by up to half
 * at random.
 */
const RETRY_MS = 500
/**
 * The retry budget of all waiting CONNECTs together. When many wait, as after the loss of a node, their interval grows
 * to fit it, up to `RETRY_MS_MAX`. A local replica of the range wakes them as soon as their sessions are free.
 */
const RETRIES_PER_SECOND = 100
const RETRY_MS_MAX = 5_000

/**
 * Takes over a stored session when its client connects to this node, and releases the session on disconnect. If another
 * node still serves the session, the takeover waits until that node releases it.
 */
export class SessionOwnership {
  readonly #options: SessionOwnershipOptions
  /**
   * The connections that are waiting to take over a session which another node still holds, by session name. Each is
   * signalled when that node releases the session.
   */
  readonly #waiting = new Map<string, Set<Signal>>()
  readonly #window: WriteWindow
  /** By session name: the function that starts a detach which waits for the window. Each belongs to a connection. */
  readonly #detaches = new Map<string, () => void>()

  constructor(options: SessionOwnershipOptions) {
    this.#options = options
    this.#window = new WriteWindow(options.clock, options.scheduler, { writesMax: thresholds.detachesInFlightMax })
  }

  async attach(command: Omit<AttachCommand, 'nodeIncarnation'>, connecting: Connecting): Promise<AttachResponse> {
    const { leases } = this.#options
    leases.owners.changing++
    try {
      return await this.#attachHere(command, connecting)
    } finally {
      leases.owners.changing--
    }
  }

  async detach(command: DetachCommand): Promise<Response> {
    const { leases } = this.#options
    leases.owners.changing++
    try {
      return await this.#detachHere(command)
    } finally {
      leases.owners.changing--
    }
  }

  /**
   * Wakes the connections that are waiting to take over the named session. Called when this node has applied the
   * command that releases the session from its previous connection.
   */
  freed(name: string): void {
    for (const signal of this.#waiting.get(name) ?? []) signal.fire()
  }

  /**
   * Wakes every connection that is waiting to take over a session from another node. Called when the cluster has
   * declared a node failed, because that node's sessions may now be free.
   */
  fenced(): void {
    for (const name of this.#waiting.keys()) this.freed(name)
  }

  async #attachHere(command: Omit<AttachCommand, 'nodeIncarnation'>, connecting: Connecting): Promise<AttachResponse> {
    const { key, connection } = command
    const { clock, ranges, leases } = this.#options
    const { lost = () => {}, suspend = () => {}, waitedMs = 0 } = connecting
    this.#startDetach(nameOf(key))
    await leases.ready(key, Math.max(LEASE_WAIT_MS_MIN, LEASE_WAIT_MS - waitedMs))
    const { incarnation: nodeIncarnation, discontinuities } = leases
    leases.owners.settleSession(nameOf(key), ranges, nodeIncarnation)
    const response = await this.#whenFree({ nodeIncarnation, ...command }, connecting)
    leases.check(clock.monotonic())
    if (leases.incarnation === nodeIncarnation && leases.discontinuities === discontinuities && leases.holds(key)) {
      leases.addOwner(connection, { key, nodeIncarnation, lost, suspend })
      return response
    }
    leases.owners.queueDetach(undoAttach(command), nodeIncarnation)
    throw new BrokerError(
      'UNAVAILABLE',
      'Cannot open a persistent session: the range (shard) that stores it no longer confirms this node as live; try again',
    )
  }

  async #detachHere(command: DetachCommand): Promise<Response> {
    const { clock, ranges, leases } = this.#options
    const { owners } = leases
    const nodeIncarnation = owners.remove(command.connection)?.nodeIncarnation ?? leases.incarnation
    const untilMs = clock.monotonic() + COMMAND_OPTIONS.deadlineMs
    const session = nameOf(command.key)
    this.#startDetach(session)
    if (this.#window.isFull(DETACHES) || this.#window.hasWaiting(DETACHES)) {
      crossed('detachesInFlightMax')
      this.#window.wait(DETACHES, () => this.#startDetach(session))
      await new Promise<void>((start) => this.#detaches.set(session, start))
    } else this.#window.add(DETACHES, 1)
    try {
      // The cluster has declared this node failed since the client connected. That releases all of the node's sessions,
      // so this one needs no command of its own.
      if (nodeIncarnation < leases.incarnation) return 'done'
      const deadlineMs = untilMs - clock.monotonic()
      if (deadlineMs > 0 && leases.holds(command.key)) {
        return await ranges.mutate(command.key, command, { deadlineMs, independent: true })
      }
    } catch (error) {
      if (error instanceof BrokerError && error.code === 'CLOSED') throw error
    } finally {
      this.#window.remove(DETACHES, 1)
    }
    owners.queueDetach(command, nodeIncarnation)
    return 'done'
  }

  /** Starts the session's waiting detach, if it has one. A later command for that session calls this to follow it. */
  #startDetach(session: string): void {
    const start = this.#detaches.get(session)
    if (start === undefined) return
    this.#detaches.delete(session)
    this.#window.add(DETACHES, 1)
    start()
  }

  async #whenFree(command: AttachCommand, { left }: Connecting): Promise<AttachResponse> {
    const { clock } = this.#options
    let mayBeAbandoned = true
    for (const untilMs = clock.monotonic() + FREE_MS; ;) {
      // Another node may still be serving the session. Listen for its release before trying to take the session over,
      // or a release right after a failed attempt would be missed.
      const free = this.#listen(nameOf(command.key))
      left?.addEventListener('abort', free.fire)
      try {
        // Stop trying to attach the session if the client has disconnected. The client may be reconnecting, and a late
        // attempt for the old connection could take the session away from the new one.
        if (left?.aborted)
          throw new BrokerError('CANCELLED', 'Cannot open a persistent session: the client has disconnected')
        const response = await this.#propose(command, left)
        if (typeof response === 'object' && response.type === 'attached') return response
        if (response === 'none')
          throw new BrokerError('NOT_FOUND', "Cannot open a connector's queue: it does not exist")
        if (response === 'fenced') {
          this.#options.leases.isFenced(command.nodeIncarnation)
          throw new BrokerError(
            'UNAVAILABLE',
            'Cannot open a persistent session: this node did not renew its liveness lease in time, so the cluster treated it as failed; try again',
          )
        }
        if (clock.monotonic() >= untilMs) {
          throw new BrokerError(
            'UNAVAILABLE',
            'Cannot open a persistent session: another node still holds it, or it is being restored; try again',
          )
        }
        const outcome: Abandonment = mayBeAbandoned ? await this.#endIfAbandoned(command.key) : 'persistent'
        mayBeAbandoned = outcome !== 'persistent'
        if (outcome !== 'ended') await free.within(clock, this.#retryMs())
      } finally {
        left?.removeEventListener('abort', free.fire)
        free.end()
      }
    }
  }

  #retryMs(): number {
    const budgetMs = (1_000 * this.#waiting.size) / RETRIES_PER_SECOND
    return Math.min(RETRY_MS_MAX, Math.max(RETRY_MS, budgetMs)) * (1 - this.#options.random.float() / 2)
  }

  async #propose(command: AttachCommand, left: AbortSignal | undefined): Promise<Response> {
    const { ranges, leases } = this.#options
    try {
      return await ranges.mutate(command.key, command, { signal: left, ...COMMAND_OPTIONS })
    } catch (error) {
      // The request failed, but it may still have been committed and made this connection the session's owner. So queue
      // a command that releases the session again.
      leases.owners.queueDetach(undoAttach(command), command.nodeIncarnation)
      throw error
    }
  }

  /**
   * Ends a client's session on a node that refuses TCP connections, without waiting for the cluster to declare that
   * node failed.
   *
   * The node could still be alive, so this is done only if no data can be lost. The session must have no stored
   * subscriptions and no expiry interval.
   */
  async #endIfAbandoned(key: Uint8Array): Promise<Abandonment> {
    const { ranges, leases } = this.#options
    const head = await ranges.query(key, { type: 'head', key }, { deadlineMs: HEAD_MS })
    const { node = null, connection = null, incarnation, expirySeconds, subscriptions } = (head ?? {}) as InboxHead
    if (expirySeconds > 0 || subscriptions > 0) return 'persistent'
    if (node === null || connection === null || !(await leases.isDead(node))) return 'held'
    const command: DetachCommand = {
      ...undoAttach({ key, connection }),
      incarnation,
      discardWill: false,
      abandoned: true,
    }
    await ranges.mutate(key, command, COMMAND_OPTIONS)
    return 'ended'
  }

  #listen(name: string): Signal {
    let waiting = this.#waiting.get(name)
    if (waiting === undefined) this.#waiting.set(name, (waiting = new Set()))
    const signal = new Signal(() => {
      waiting.delete(signal)
      if (waiting.size === 0 && this.#waiting.get(name) === waiting) this.#waiting.delete(name)
    })
    waiting.add(signal)
    return signal
  }
}

/** A one-shot signal that can be awaited with a timeout. */
class Signal {
  readonly end: () => void
  #hasFired = false
  #wake = () => {}

  constructor(end: () => void) {
    this.end = end
  }

  readonly fire = (): void => {
    this.#hasFired = true
    this.#wake()
  }

  /** Resolves to true if the signal has already fired or fires within `ms`. */
  within(clock: Clock, ms: number): Promise<boolean> {
    if (this.#hasFired) return Promise.resolve(true)
    return new Promise((resolve) => {
      const cancel = clock.after(ms, () => resolve(false))
      this.#wake = () => {
        cancel()
        resolve(true)
      }
    })
  }
}

/**
 * Builds the command that marks a stored session as offline again and discards the connection's will. It is needed when
 * a CONNECT is rejected after it has already taken over the session.
 */
function undoAttach({ key, connection }: Pick<AttachCommand, 'key' | 'connection'>): DetachCommand {
  return { type: 'detach', key, incarnation: 0, connection, expirySeconds: null, discardWill: true, sentUpTo: 0 }
}
