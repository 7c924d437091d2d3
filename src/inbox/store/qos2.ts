/**
 * Inbound QoS 2 state of a session. Until PUBREL, each packet id maps to a per-client sequence number (the publish
 * number), by which receivers drop duplicates.
 */
import type { Command, Response } from './command.ts'
import type { PublishNumbers } from './records.ts'
import type { InboxTxn } from './transaction.ts'
import { numbersOf } from './will.ts'

/**
 * A rejected QoS 2 publish is remembered for this many later publishes, in case the client resends it. That is enough,
 * because a client resends unacknowledged messages first.
 */
const REFUSED_MAX = 256

export function receive(txn: InboxTxn, command: Extract<Command, { type: 'receive' | 'again' }>): Response {
  const inbox = txn.inbox(command.key)
  const session = txn.owned(inbox, command)
  if (session === null) return 'conflict'
  const numbers = numbersOf(inbox, session.incarnation)
  const known = numbers.received.find(({ packetId }) => packetId === command.packetId)
  if (known?.refused === null) return { type: 'number', number: known.number, repeated: true, floor: floorOf(numbers) }
  const repeated = known !== undefined && command.type === 'again' && known.refused === command.digest
  const number = repeated ? known.number : numbers.next++
  if (repeated) known.refused = null
  else {
    numbers.received = numbers.received.filter((each) => each !== known)
    numbers.received.push({ packetId: command.packetId, number, refused: null })
  }
  numbers.received = numbers.received.filter((each) => each.refused === null || number - each.number < REFUSED_MAX)
  inbox.numbers.set(numbers)
  return { type: 'number', number, repeated, floor: floorOf(numbers) }
}

export function release(txn: InboxTxn, command: Extract<Command, { type: 'release' }>): Response {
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
 * Marks a publish as rejected. The client may reuse the packet id for a new message, or resend the same one if it
 * missed the rejection.
 */
export function refuse(txn: InboxTxn, command: Extract<Command, { type: 'refuse' }>): Response {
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
 * Returns the lowest publish number that the client may still resend. Every lower one belongs to a completed QoS 2
 * publish or a published will.
 */
function floorOf(numbers: PublishNumbers): number {
  const received = numbers.received[0]?.number ?? numbers.next
  return Math.min(received, numbers.firing[0] ?? received)
}
