/**
 * Deletes one message, all of them, or those up to a bound, from a queue on an operator's request (since 0.4.0).
 *
 * A feed may hold a deleted entry in memory or in flight, so the same command ends that feed. A client that reconnects
 * therefore never finds the entry. A QoS 2 entry that may have been sent is released instead of deleted. The client
 * then gets a PUBREL, without which it would take a later message with that packet id for a duplicate.
 */

import type { Assigned } from '../../groups/store/assignments.ts'
import { assignAll, takeOffline } from '../../groups/store/group-assign.ts'
import { assignedTo, assignmentsOf, type GroupContext, isOnline } from '../../groups/store/group-entries.ts'
import { removeWaiting, waitingLists } from '../../groups/store/group-ordered.ts'
import type { GroupMember } from '../../groups/store/group-record.ts'
import { isReleased, qosOf, RELEASED_VALUE } from '../../queue/store/queue-entry-codec.ts'
import { type QueueState, REVOKED } from '../../queue/store/queue-record.ts'
import type { DiscardCommand } from '../../queue/store/types.ts'
import type { Status } from '../../store/command.ts'
import { isTransientMember, sequenceKey } from '../../store/schema.ts'
import type { InboxState, InboxTxn } from '../../store/transaction.ts'

/** One command of a purge reads at most this many entries, and about this many bytes. Without a bound, it reads only those in flight. */
export const STEP_ENTRIES_MAX = 4_096
const STEP_BYTES_MAX = 16 * 1024 * 1024

export function discard(
  txn: InboxTxn,
  { key, incarnation, sequence, extension }: DiscardCommand,
): Status | { type: 'discarded'; messages: number; more: boolean } {
  const inbox = txn.inbox(key)
  const queue = inbox.queue.get()
  if (queue === null || queue.incarnation !== incarnation || inbox.isConnector) return 'none'
  const before = queue.messages
  const deletion = new Deletion(txn, inbox, queue)
  const group = inbox.isGroup ? inbox.group.get() : null
  const bound = extension?.purgeUpTo ?? queue.tail
  const upTo = bound < queue.tail ? bound : null
  if (group === null) deletion.fromSession(sequence, upTo)
  else deletion.fromGroup({ inbox, queue, group }, sequence, upTo)
  inbox.queue.set(queue)
  const mark = extension?.resetsRestore && group !== null ? inbox.restoreMark.get() : null
  if (mark !== null) inbox.restoreMark.set({ ...mark, sequence: 0 })
  inbox.discarded += before - queue.messages
  for (const connection of deletion.connections) txn.effects.push({ type: 'edited', name: inbox.name, connection })
  return { type: 'discarded', messages: deletion.messages, more: deletion.more }
}

class Deletion {
  messages = 0
  /** True if a purge has used up its step, and must be proposed again. */
  more = false
  /** The connections whose feeds must end. */
  readonly connections = new Set<string>()
  readonly #txn: InboxTxn
  readonly #inbox: InboxState
  readonly #queue: QueueState
  readonly #bytesBefore: number
  /** The sequence numbers of the released entries, which stay until their PUBCOMP. */
  readonly #kept: number[] = []

  constructor(txn: InboxTxn, inbox: InboxState, queue: QueueState) {
    this.#txn = txn
    this.#inbox = inbox
    this.#queue = queue
    this.#bytesBefore = queue.bytes
  }

  /** @param upTo set if a purge must keep later entries */
  fromSession(only: number | null, upTo: number | null): void {
    const queue = this.#queue
    const sentUpTo = queue.attached ? queue.window : queue.sentUpTo
    const remove = (sequence: number, value: Uint8Array): void => {
      if (isReleased(value)) this.#kept.push(sequence)
      else if (qosOf(value) === 2 && sequence <= sentUpTo) {
        this.#release(sequence)
        queue.sentUpTo = Math.max(queue.sentUpTo, sequence)
      } else this.#remove(sequence)
    }
    if (upTo !== null) this.#removeUpTo(upTo, remove)
    else {
      const rows = this.#inbox.entries(queue.incarnation).between(only ?? queue.head, only ?? sentUpTo)
      for (const { sequence, value } of rows) {
        if (this.#isSpent()) break
        remove(sequence, value)
      }
      if (only === null && !this.more) this.#clear()
    }
    if (this.messages === 0 || !queue.attached) return
    queue.trim = REVOKED
    this.connections.add(this.#inbox.session.get()!.connection)
  }

  fromGroup(opened: GroupContext, only: number | null, upTo: number | null): void {
    opened.inbox.group.set(opened.group)
    if (upTo !== null) {
      // An entry beyond the window is neither assigned nor in a waiting list.
      this.#removeUpTo(upTo, (sequence) =>
        sequence > opened.queue.window ? this.#remove(sequence) : this.#deleteFromGroup(opened, sequence),
      )
    } else if (only === null) this.#purgeGroup(opened)
    else this.#deleteFromGroup(opened, only)
    for (const member of opened.group.members) {
      if (this.connections.has(member.connection)) revokeMember(this.#txn, opened, member)
    }
    if (!this.more) assignAll(this.#txn, opened)
  }

  /** Removes the oldest entries one by one, because only reading them yields their size. */
  #removeUpTo(upTo: number, remove: (sequence: number, value: Uint8Array) => unknown): void {
    const queue = this.#queue
    for (const { sequence, value } of this.#inbox.entries(queue.incarnation).ascending(queue.head, upTo)) {
      if (this.#isSpent()) break
      remove(sequence, value)
      queue.head = this.#kept[0] ?? sequence + 1
      queue.droppedTo = Math.max(queue.droppedTo, sequence)
    }
  }

  #deleteFromGroup(opened: GroupContext, sequence: number): void {
    for (const member of opened.group.members) {
      const packetId = member.assigned === 0 ? undefined : assignmentsOf(opened, member).packetId(sequence)
      if (packetId === undefined) continue
      return this.#unassign(opened, member, { sequence, packetId })
    }
    if (this.#remove(sequence)) removeWaiting(this.#txn, opened, sequence)
  }

  #purgeGroup(opened: GroupContext): void {
    const { inbox, queue, group } = opened
    for (const member of group.members) {
      for (const assigned of assignedTo(opened, member)) {
        if (this.#isSpent()) return
        this.#unassign(opened, member, assigned)
      }
    }
    for (const { prefix, member } of waitingLists(opened)) {
      this.#txn.deleteRange(sequenceKey(prefix, 0), sequenceKey(prefix, queue.tail + 1))
      if (member !== null) member.waiting = 0
    }
    group.returned = 0
    inbox.returnedFrom = queue.tail + 1
    queue.window = queue.tail
    this.#clear()
  }

  #unassign(opened: GroupContext, member: GroupMember, { sequence, packetId }: Assigned): void {
    const before = this.messages
    if (packetId > 0) this.#release(sequence)
    else {
      assignmentsOf(opened, member).delete(sequence)
      member.assigned--
      this.#remove(sequence)
    }
    if (this.messages > before && isOnline(member)) this.connections.add(member.connection)
  }

  #isSpent(): boolean {
    this.more = this.messages >= STEP_ENTRIES_MAX || this.#bytesBefore - this.#queue.bytes >= STEP_BYTES_MAX
    return this.more
  }

  #remove(sequence: number): boolean {
    const existed = sequence <= this.#queue.tail && this.#txn.removeEntry(this.#inbox, this.#queue, sequence)
    if (existed) this.messages++
    return existed
  }

  #release(sequence: number): void {
    if (this.#txn.releaseEntry(this.#inbox, this.#queue, sequence)) this.messages++
    this.#kept.push(sequence)
  }

  /** Deletes all entries but the released ones, without reading them. */
  #clear(): void {
    const queue = this.#queue
    const kept = this.#kept.sort((a, b) => a - b)
    const messages = queue.messages - kept.length
    if (messages > 0) this.#inbox.entries(queue.incarnation).clear(queue.head, queue.tail, kept)
    this.#txn.addUsage(queue, -messages, kept.length * RELEASED_VALUE.length - queue.bytes)
    this.messages += messages
    if (this.messages === 0) return
    queue.head = kept[0] ?? queue.tail + 1
    queue.droppedTo = queue.tail
  }
}

/**
 * Makes the group refuse a member's current connection. A feed that misses the effect `edited` opens again when its
 * updates resume, and ends then. A clean member's feed removes the member itself.
 */
function revokeMember(txn: InboxTxn, opened: GroupContext, member: GroupMember): void {
  member.attachment++
  if (isTransientMember(member)) return
  takeOffline(txn, opened, member)
  member.credit = REVOKED
}
