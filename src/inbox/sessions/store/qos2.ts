/**
 * Stores the state of the QoS 2 publishes that a session's client has sent. Each publish gets a per-client sequence
 * number (the publish number), which is stored with its packet id until PUBREL. The queues that receive the message use
 * this number to drop duplicates.
 */

import type { PublishNumber } from '../../contract.ts'
import type { Fenced, Keyed, Status } from '../../store/command.ts'
import type { InboxTxn } from '../../store/transaction.ts'
import { numbersOf } from '../../wills/store/will.ts'
import type { PublishNumbers } from './numbers-record.ts'

/**
 * How many further publishes a session remembers a rejected QoS 2 publish for, in order to recognize a resend. A small
 * number suffices, because a client resends old messages before it sends new ones.
 */
const REFUSED_MAX = 256

const ROUTED = { isRouted: true } as const

type PacketCommand = Keyed & Fenced & { packetId: number }
type DigestCommand = PacketCommand & { digest: number }
export type MarkRoutedCommand = Keyed & { type: 'mark-routed'; numbers: readonly number[] }
type Numbered = (PublishNumber & { type: 'number' }) | 'conflict'

/**
 * Records that the client has resent a PUBLISH with DUP set. `digest`, a hash of the message, distinguishes a resend of
 * a rejected message from a new message that reuses the packet id.
 */
export function receiveAgain(txn: InboxTxn, command: DigestCommand): Numbered {
  return assign(txn, command, command.digest)
}

export function receive(txn: InboxTxn, command: PacketCommand): Numbered {
  return assign(txn, command)
}

/**
 * Stores the digest with the number. A client that has lost its state may reuse a packet id before its PUBREL, and only the
 * digest tells its new message from a retransmission. DUP does not: some clients omit it, and the new message can have it too.
 *
 * The sound digest in the command's extension is stored beside the former one. Releases before 0.8.0 had none,
 * so either a publish or its retransmission can lack it.
 */
export function receiveDigest(txn: InboxTxn, command: DigestCommand & { dup: boolean }): Numbered {
  return assign(txn, command, command.dup ? command.digest : undefined, command.digest)
}

/**
 * @param resent the digest of a PUBLISH with DUP
 * @param digest the digest to store and compare
 */
function assign(txn: InboxTxn, command: PacketCommand, resent?: number, digest?: number): Numbered {
  const inbox = txn.inbox(command.key)
  const session = txn.owned(inbox, command)
  if (session === null) return 'conflict'
  const numbers = numbersOf(inbox, session.incarnation)
  const known = numbers.received.find(({ packetId }) => packetId === command.packetId)
  const soundDigest = command.extension?.soundDigest ?? undefined
  const isOther = differ(known?.soundDigest, soundDigest)
  const isSame = !isOther && !differ(known?.digest, digest)
  const mark = isSame && known?.isRouted ? ROUTED : null
  if (known?.refused === null && isSame)
    return { type: 'number', number: known.number, repeated: true, floor: floorOf(numbers), ...mark }
  const repeated = known !== undefined && known.refused === resent && !isOther
  const number = repeated ? known.number : numbers.next++
  if (repeated) known.refused = null
  else {
    numbers.received = numbers.received.filter((each) => each !== known)
    numbers.received.push({
      packetId: command.packetId,
      number,
      refused: null,
      ...(digest !== undefined && { digest }),
      ...(soundDigest !== undefined && { soundDigest }),
    })
  }
  numbers.received = numbers.received.filter((each) => each.refused === null || number - each.number < REFUSED_MAX)
  inbox.numbers.set(numbers)
  return { type: 'number', number, repeated, floor: floorOf(numbers), ...(repeated && mark) }
}

function differ(stored: number | undefined, received: number | undefined): boolean {
  return stored !== undefined && received !== undefined && stored !== received
}

/** Not fenced: the numbers identify the publishes, whichever connection owns the session now. */
export function markRouted(txn: InboxTxn, command: MarkRoutedCommand): Status {
  const inbox = txn.inbox(command.key)
  const numbers = inbox.numbers.get()
  const routed = new Set(command.numbers)
  const found = numbers?.received.filter(({ number }) => routed.has(number)) ?? []
  if (found.length === 0) return 'none'
  for (const id of found) id.isRouted = true
  inbox.numbers.set(numbers)
  return 'done'
}

export function release(txn: InboxTxn, command: PacketCommand): Status {
  const inbox = txn.inbox(command.key)
  if (txn.owned(inbox, command) === null) return 'conflict'
  const numbers = inbox.numbers.get()
  const at = numbers?.received.findIndex(({ packetId }) => packetId === command.packetId) ?? -1
  if (numbers === null || at < 0) return 'none'
  numbers.received.splice(at, 1)
  inbox.numbers.set(numbers)
  return 'done'
}

/**
 * Stores a hash of a QoS 2 publish that the broker has rejected. If the client sends the same packet id again, the hash
 * shows whether it is a resend of the rejected message or a new message.
 */
export function refuse(txn: InboxTxn, command: DigestCommand): Status {
  const inbox = txn.inbox(command.key)
  if (txn.owned(inbox, command) === null) return 'conflict'
  const numbers = inbox.numbers.get()
  const known = numbers?.received.find(({ packetId }) => packetId === command.packetId)
  if (numbers === null || known === undefined) return 'none'
  known.refused = command.digest
  inbox.numbers.set(numbers)
  return 'done'
}

/**
 * Returns the sequence number of the client's oldest QoS 2 publish or will message whose delivery has not finished.
 * Messages with lower numbers will not be sent again.
 */
function floorOf(numbers: PublishNumbers): number {
  const received = numbers.received[0]?.number ?? numbers.next
  return Math.min(received, numbers.firing[0] ?? received)
}
