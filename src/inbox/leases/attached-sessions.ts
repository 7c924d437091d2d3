import type { Done } from '../../kv/client/client.ts'
import type { InboxRanges } from '../feed/scheduler.ts'
import type { DetachCommand, Response } from '../store/command.ts'
import { nameOf } from '../store/schema.ts'

/** A connection of this node that owns a session. */
export interface OwnerHere {
  /** Of its session. */
  key: Uint8Array
  /** Of the node, by which it attached. */
  nodeIncarnation: number
  /** The node may not act on the session any more. */
  lost: () => void
  /** Stops or resumes all reads and writes of the connection. */
  suspend: (isSuspended: boolean) => void
  isSuspended: boolean
}

interface OwedDetach {
  command: DetachCommand
  nodeIncarnation: number
}

/** Detaches sent at a time. */
const OWED_SLICE = 256

/**
 * The connections of this node that own sessions, and sessions that it has given up without being able to say so: this is
 * done as soon as it can, unless the node is fenced first.
 */
export class Owners {
  readonly #here = new Map<string, OwnerHere>()
  /** By session name, oldest first. */
  readonly #owed = new Map<string, OwedDetach[]>()
  #sending = 0
  /** Sessions that are attached or given up just now: whose they are is not known before that is answered. */
  changing = 0

  add(connection: string, owner: OwnerHere): void {
    this.#here.set(connection, owner)
  }

  /** The connection is gone. */
  remove(connection: string): OwnerHere | null {
    const owner = this.#here.get(connection) ?? null
    this.#here.delete(connection)
    return owner
  }

  get owed(): number {
    return this.#owed.size
  }

  /** No range holds a session for this node. */
  get none(): boolean {
    return this.#here.size + this.#owed.size + this.changing === 0
  }

  owe(command: DetachCommand, nodeIncarnation: number): void {
    const name = nameOf(command.key)
    this.#owed.set(name, [...(this.#owed.get(name) ?? []), { command, nodeIncarnation }])
  }

  /** Suspends the connections of these sessions, and resumes the others. */
  suspendWhere(isSuspended: (key: Uint8Array) => boolean): void {
    for (const owner of this.#here.values()) {
      if (owner.isSuspended === isSuspended(owner.key)) continue
      owner.isSuspended = !owner.isSuspended
      owner.suspend(owner.isSuspended)
    }
  }

  /** Closes those whose session the node may not act on. Returns how many. */
  closeWhere(mayNot: (owner: OwnerHere) => boolean): number {
    const gone = [...this.#here.values()].filter(mayNot)
    for (const owner of gone) owner.lost()
    return gone.length
  }

  /** Says what is owed; what earlier incarnations owe, their fence does. */
  settle(ranges: InboxRanges, nodeIncarnation: number): void {
    if (this.#sending > 0) return
    for (const name of this.#owed.keys()) {
      if (this.#sending >= OWED_SLICE) return
      this.settleSession(name, ranges, nodeIncarnation)
    }
  }

  /**
   * Proposes the pending detaches of one session. An attach must come after them: it would otherwise replace the old
   * connection as if it were still open, and publish a will that the client has withdrawn.
   */
  settleSession(name: string, ranges: InboxRanges, nodeIncarnation: number): void {
    for (const owed of this.#owed.get(name) ?? []) {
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

  #forget(name: string, owed: OwedDetach): void {
    const rest = this.#owed.get(name)?.filter((each) => each !== owed) ?? []
    if (rest.length === 0) this.#owed.delete(name)
    else this.#owed.set(name, rest)
  }
}
