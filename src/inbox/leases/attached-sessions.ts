import type { Done } from '../../kv/client/client.ts'
import type { InboxRanges } from '../feed/types.ts'
import type { DetachCommand, Response } from '../store/command.ts'
import { nameOf } from '../store/schema.ts'

/** A connection of this node that owns a session. */
export interface AttachedSession {
  /** The session's key prefix. */
  key: Uint8Array
  /** The node's incarnation at the time of the attach. */
  nodeIncarnation: number
  /** Called when the node has lost its right to the session. */
  lost: () => void
  /** Stops or resumes all reads and writes of the connection. */
  suspend: (isSuspended: boolean) => void
  isSuspended: boolean
}

interface PendingDetach {
  command: DetachCommand
  nodeIncarnation: number
}

/** Maximum pending detaches that are proposed at a time. */
const DETACHES_MAX = 256

/**
 * Tracks this node's connections that own sessions, and the detaches that could not be committed yet. Those are retried
 * until they succeed or the node is fenced.
 */
export class AttachedSessions {
  readonly #here = new Map<string, AttachedSession>()
  /** Pending detaches by session name, oldest first. */
  readonly #pendingDetaches = new Map<string, PendingDetach[]>()
  #sending = 0
  /** Number of attaches and detaches in flight. The ownership of their sessions is unknown until they complete. */
  changing = 0

  add(connection: string, owner: AttachedSession): void {
    this.#here.set(connection, owner)
  }

  /** Removes a connection that has ended, and returns its record. */
  remove(connection: string): AttachedSession | null {
    const owner = this.#here.get(connection) ?? null
    this.#here.delete(connection)
    return owner
  }

  get owed(): number {
    return this.#pendingDetaches.size
  }

  /** True if no range can have a session attached to this node. */
  get none(): boolean {
    return this.#here.size + this.#pendingDetaches.size + this.changing === 0
  }

  queueDetach(command: DetachCommand, nodeIncarnation: number): void {
    const name = nameOf(command.key)
    this.#pendingDetaches.set(name, [...(this.#pendingDetaches.get(name) ?? []), { command, nodeIncarnation }])
  }

  /** Suspends the connections whose session keys match, and resumes the others. */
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
   * Retries the detach commands that are not committed yet. Those from earlier incarnations of this node are dropped,
   * because fencing an incarnation detaches all of its sessions.
   */
  settle(ranges: InboxRanges, nodeIncarnation: number): void {
    if (this.#sending > 0) return
    for (const name of this.#pendingDetaches.keys()) {
      if (this.#sending >= DETACHES_MAX) return
      this.settleSession(name, ranges, nodeIncarnation)
    }
  }

  /**
   * Retries the uncommitted detach commands of one session. They must precede a new attach, which would otherwise take
   * over the old connection as if it were still open, and publish a will that the client has withdrawn.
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
