import { backoffMs } from '../../base/scheduling/backoff.ts'
import type { Scheduler } from '../../base/scheduling/scheduler.ts'
import type { Done } from '../../kv/client/client.ts'
import type { InboxRanges } from '../ranges.ts'
import type { DetachCommand } from '../sessions/store/types.ts'
import { keyOf, nameOf } from '../store/schema.ts'
import type { Response } from '../store/tables.ts'

/** A client connection on this node that is attached to a persistent session, and so has the exclusive use of it. */
export interface AttachedSession {
  /** The prefix of the persistent session's keys in the session store. */
  key: Uint8Array
  /**
   * This node's incarnation number when the client connected to the session. The number changes when the node restarts
   * or the cluster treats it as failed.
   */
  nodeIncarnation: number
  /**
   * Called when this node may no longer serve the persistent session, for example because the node's lease on it has
   * expired.
   */
  lost: () => void
  /** Stops or resumes all reads and writes of the connection. */
  suspend: (isSuspended: boolean) => void
  isSuspended: boolean
}

/** An attached session that keeps its key as a string: see {@link keyOf}. */
class TrackedSession implements AttachedSession {
  readonly nodeIncarnation: number
  readonly lost: AttachedSession['lost']
  readonly suspend: AttachedSession['suspend']
  isSuspended: boolean
  /** True once the connection is to be closed. It is never resumed then. */
  isLost = false
  readonly #name: string

  constructor(session: AttachedSession) {
    this.nodeIncarnation = session.nodeIncarnation
    this.lost = session.lost
    this.suspend = session.suspend
    this.isSuspended = session.isSuspended
    this.#name = nameOf(session.key)
  }

  get key(): Uint8Array {
    return keyOf(this.#name)
  }
}

interface PendingDetach {
  command: DetachCommand
  nodeIncarnation: number
}

/**
 * Maximum number of concurrent retries of the command that marks a disconnected client's persistent session as offline.
 */
const DETACHES_MAX = 256
/** The delay before the next round of retries after a failed one, in ms. It doubles with each such round. */
const BACKOFF_MS_MIN = 250
const BACKOFF_MS_MAX = 2_000

/**
 * Tracks the persistent sessions whose clients are connected to this node.
 * When a client disconnects, its session must be marked as offline in storage. If that write fails, it is retried until
 * it succeeds or this node loses its lease.
 */
export class AttachedSessions {
  readonly #here = new Map<string, TrackedSession>()
  /**
   * The uncommitted writes that mark a disconnected client's persistent session as offline, by session, oldest first.
   */
  readonly #pendingDetaches = new Map<string, PendingDetach[]>()
  #sending = 0
  #hasFailed = false
  #failedRounds = 0
  #retryAtMs = 0
  /**
   * Number of in-flight writes that mark a persistent session as connected to this node or as offline. Until they
   * complete, it is unknown whether this node serves those sessions.
   */
  changing = 0

  add(connection: string, owner: AttachedSession): void {
    this.#here.set(connection, new TrackedSession(owner))
  }

  /** Stops tracking a closed connection. Returns the session that it was attached to, or null if it had none. */
  remove(connection: string): AttachedSession | null {
    const owner = this.#here.get(connection) ?? null
    this.#here.delete(connection)
    return owner
  }

  /**
   * True if this node certainly serves no persistent session: no client is using one, and none is being opened or
   * closed.
   */
  get none(): boolean {
    return this.#here.size + this.#pendingDetaches.size + this.changing === 0
  }

  queueDetach(command: DetachCommand, nodeIncarnation: number): void {
    const name = nameOf(command.key)
    this.#pendingDetaches.set(name, [...(this.#pendingDetaches.get(name) ?? []), { command, nodeIncarnation }])
  }

  /**
   * Pauses reads and writes on each client connection whose session key satisfies `isSuspended`, and resumes them on
   * all other connections.
   */
  suspendWhere(isSuspended: (key: Uint8Array) => boolean): void {
    for (const owner of this.#here.values()) {
      if (owner.isLost || owner.isSuspended === isSuspended(owner.key)) continue
      owner.isSuspended = !owner.isSuspended
      owner.suspend(owner.isSuspended)
    }
  }

  /**
   * Closes the connections that match the predicate, and returns their count. Closing a fleet takes seconds, so those
   * beyond the first slice are suspended until their turn.
   */
  closeWhere(mayNot: (owner: AttachedSession) => boolean, scheduler: Pick<Scheduler, 'forEach'>): number {
    const gone = [...this.#here.values()].filter((owner) => !owner.isLost && mayNot(owner))
    for (const owner of gone) owner.isLost = true
    let closed = 0
    void scheduler.forEach('', gone, (owner) => {
      closed++
      owner.lost()
    })
    for (const owner of gone.slice(closed)) if (!owner.isSuspended) owner.suspend((owner.isSuspended = true))
    return gone.length
  }

  /**
   * Retries the uncommitted commands that mark the persistent sessions of disconnected clients as offline. Commands
   * from before this node lost its lease are dropped, because that loss marks all of the node's sessions as offline
   * anyway.
   */
  settle(ranges: InboxRanges, nodeIncarnation: number, nowMs: number): void {
    if (this.#sending > 0) return
    if (this.#hasFailed) {
      this.#hasFailed = false
      this.#retryAtMs = nowMs + backoffMs(++this.#failedRounds, BACKOFF_MS_MIN, BACKOFF_MS_MAX)
    }
    if (nowMs < this.#retryAtMs) return
    for (const name of this.#pendingDetaches.keys()) {
      if (this.#sending >= DETACHES_MAX) return
      this.settleSession(name, ranges, nodeIncarnation)
    }
  }

  /**
   * Retries the uncommitted writes that mark one persistent session as offline. They must be applied before the client
   * reconnects. Otherwise the reconnect would count as a takeover and publish the old connection's will, even after a
   * clean disconnect.
   */
  settleSession(name: string, ranges: InboxRanges, nodeIncarnation: number): void {
    for (const owed of this.#pendingDetaches.get(name) ?? []) {
      if (owed.nodeIncarnation < nodeIncarnation) {
        this.#forget(name, owed)
        continue
      }
      this.#sending++
      const done: Done<Response> = (error) => {
        this.#sending--
        if (error !== null) this.#hasFailed = true
        else {
          this.#failedRounds = 0
          this.#forget(name, owed)
        }
      }
      ranges.mutateWith(owed.command.key, owed.command, done)
    }
  }

  #forget(name: string, owed: PendingDetach): void {
    const rest = this.#pendingDetaches.get(name)?.filter((each) => each !== owed) ?? []
    if (rest.length === 0) this.#pendingDetaches.delete(name)
    else this.#pendingDetaches.set(name, rest)
  }
}
