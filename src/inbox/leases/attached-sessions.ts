import type { Done } from '../../kv/client/client.ts'
import type { InboxRanges } from '../feed/types.ts'
import type { DetachCommand, Response } from '../store/command.ts'
import { nameOf } from '../store/schema.ts'

/** A client connection on this node that is attached to a persistent session, and so has the exclusive use of it. */
export interface AttachedSession {
  /** The prefix of the persistent session's keys in the session store. */
  key: Uint8Array
  /**
   * The incarnation number that this node had when the connection attached to the session. The number changes when the
   * node restarts or the cluster treats it as failed.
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

interface PendingDetach {
  command: DetachCommand
  nodeIncarnation: number
}

/** Maximum number of uncommitted session detach commands that are retried concurrently. */
const DETACHES_MAX = 256

/**
 * Tracks which persistent sessions are in use by (attached to) this node's connections.
 *
 * When a connection closes, a command detaches it from its session. If that command cannot be committed, it is kept
 * here and retried, until it succeeds or this node loses its right to serve sessions (is fenced).
 */
export class AttachedSessions {
  readonly #here = new Map<string, AttachedSession>()
  /**
   * Commands that detach a closed connection from its persistent session and are not committed yet, by session, oldest
   * first.
   */
  readonly #pendingDetaches = new Map<string, PendingDetach[]>()
  #sending = 0
  /**
   * Number of commands in flight that attach a connection to a session or detach it. Until they complete, it is unknown
   * whether this node holds those sessions.
   */
  changing = 0

  add(connection: string, owner: AttachedSession): void {
    this.#here.set(connection, owner)
  }

  /** Stops tracking a closed connection. Returns the session that it was attached to, or null if it had none. */
  remove(connection: string): AttachedSession | null {
    const owner = this.#here.get(connection) ?? null
    this.#here.delete(connection)
    return owner
  }

  /** True if this node certainly holds no persistent session: none is attached, and no attach or detach is pending. */
  get none(): boolean {
    return this.#here.size + this.#pendingDetaches.size + this.changing === 0
  }

  queueDetach(command: DetachCommand, nodeIncarnation: number): void {
    const name = nameOf(command.key)
    this.#pendingDetaches.set(name, [...(this.#pendingDetaches.get(name) ?? []), { command, nodeIncarnation }])
  }

  /**
   * Calls `isSuspended` with each connection's session key. Suspends the connection's reads and writes if the result is
   * true, and resumes them otherwise.
   */
  suspendWhere(isSuspended: (key: Uint8Array) => boolean): void {
    for (const owner of this.#here.values()) {
      if (owner.isSuspended === isSuspended(owner.key)) continue
      owner.isSuspended = !owner.isSuspended
      owner.suspend(owner.isSuspended)
    }
  }

  /** Closes the connections that match the predicate, and returns their count. */
  closeWhere(mayNot: (owner: AttachedSession) => boolean): number {
    const gone = [...this.#here.values()].filter(mayNot)
    for (const owner of gone) owner.lost()
    return gone.length
  }

  /**
   * When a connection closes, a command detaches it from its stored session. This retries the commands that have not
   * been committed yet. It drops those from before this node lost its lease (its right to serve sessions), because the
   * session store has then detached all of the node's sessions anyway.
   */
  settle(ranges: InboxRanges, nodeIncarnation: number): void {
    if (this.#sending > 0) return
    for (const name of this.#pendingDetaches.keys()) {
      if (this.#sending >= DETACHES_MAX) return
      this.settleSession(name, ranges, nodeIncarnation)
    }
  }

  /**
   * Retries the uncommitted commands that detach closed connections from one persistent session.
   *
   * These commands must be applied before the client reconnects. Otherwise the session store would consider the old
   * connection still open, and treat the reconnect as a takeover. It would then publish the old connection's will, even
   * after a clean disconnect.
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
        if (error === null) this.#forget(name, owed)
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
