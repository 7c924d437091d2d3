/**
 * Recognizes repeats on the subscriber's process, for the receivers that have no stored queue to do that. An origin
 * repeats a message whenever its outcome is unknown, and this filter drops what the receiver already has.
 *
 * Only numbered messages and presence states come here. An ordinary QoS 0 or 1 message costs nothing.
 */

import { heapCapacity } from '../base/collections/capacity.ts'
import { Fifo } from '../base/collections/fifo.ts'
import { textBytes } from '../base/text/text-bytes.ts'
import type { TenantId } from '../domain/ids.ts'
import type { Message } from '../domain/message.ts'
import { isPresenceState } from '../domain/presence.ts'

/** Identifies a persistent session's QoS 2 publish, a will, a delayed message, or a rule's output for one of them. */
export interface Identity {
  readonly publisher: string
  readonly number: number
  /** The lowest number that the publisher may still repeat, or 0 if it reports none. */
  readonly floor: number
}

/** The receiver that stands for all ordinary subscriptions of this process's clean sessions. */
export const CLEAN_SESSIONS = ''

const BYTES_MAX = 32 * 1024 * 1024
/** Estimated memory in bytes, without the characters of names. */
const BYTES = { table: 300, entry: 130, receiver: 80 }

/** A sent state stops older ones for this long. It must end, because versions can fall after a restore. */
const STATE_MS = 300_000

/** One publisher's messages by number, or one subscriber's presence states by topic. */
class Table {
  readonly entries = new Map<number | string, Entry>()
  readonly name: string
  floor = 0

  constructor(name: string) {
    this.name = name
  }
}

export type SentStates = Table

interface Entry {
  readonly table: Table
  readonly key: number | string
  bytes: number
  /** For a message: its receivers. Most have only one. */
  receiver: string | null
  others: Set<string> | null
  /** For a state: its version, and when it was sent. */
  readonly version: number
  readonly sentMs: number
}

/**
 * Forgets its oldest entries when its memory is full, and then lets their repeats through. A message that its publisher
 * may still retransmit gets a second turn, so that a busy publisher does not displace that of an offline one.
 */
export class RepeatFilter {
  /** The estimated memory in use. */
  bytes = 0
  readonly #bytesMax: number
  readonly #publishers = new Map<string, Table>()
  readonly #recent = new Fifo<Entry>()
  readonly #unfinished = new Fifo<Entry>()

  constructor(bytesMax = heapCapacity(BYTES_MAX)) {
    this.#bytesMax = bytesMax
  }

  /**
   * Whether the receiver has been given this message. A number below the floor is not taken for a repeat, because it may
   * be a late first arrival.
   */
  has(tenant: TenantId, { publisher, number }: Identity, receiver: string): boolean {
    const entry = this.#publishers.get(`${tenant}\0${publisher}`)?.entries.get(number)
    return entry !== undefined && includes(entry, receiver)
  }

  /** Records that the receiver gets this message and returns true, unless it has been given it before. */
  admit(tenant: TenantId, { publisher, number, floor }: Identity, receiver: string): boolean {
    const name = `${tenant}\0${publisher}`
    let table = this.#publishers.get(name)
    if (table === undefined) {
      this.#publishers.set(name, (table = new Table(name)))
      this.bytes += BYTES.table + textBytes(name)
    }
    table.floor = Math.max(table.floor, floor)
    const entry = table.entries.get(number) ?? this.#add(table, number, 0, 0)
    if (includes(entry, receiver)) return false
    if (entry.receiver === null) entry.receiver = receiver
    else (entry.others ??= new Set()).add(receiver)
    this.#charge(entry, receiver === CLEAN_SESSIONS ? 0 : BYTES.receiver + textBytes(receiver))
    return true
  }

  /** Lets a repeat through again, because the receiver has failed to take the message. */
  revoke(tenant: TenantId, { publisher, number }: Identity, receiver: string): void {
    const entry = this.#publishers.get(`${tenant}\0${publisher}`)?.entries.get(number)
    if (entry?.receiver === receiver) entry.receiver = null
    else entry?.others?.delete(receiver)
  }

  /** Returns the handle by which one subscriber calls {@link admitState}. */
  newSubscriber(): SentStates {
    return new Table('')
  }

  /**
   * Returns false for a presence state that is older than one that this subscriber was sent. States can cross if a range's
   * leader changes, or if one is read from the retained store while the next is published. Call it right before sending.
   */
  admitState(sent: SentStates, message: Message, nowMs: number): boolean {
    if (!isPresenceState(message)) return true
    const { topic, timestamp: version } = message
    const last = sent.entries.get(topic)
    if (last !== undefined && version < last.version && nowMs - last.sentMs <= STATE_MS) return false
    // An entry can outlive its subscriber, and then keeps the table alive.
    const tableBytes = sent.entries.size === 0 ? BYTES.table : 0
    this.#charge(this.#add(sent, topic, version, nowMs), textBytes(topic) + tableBytes)
    return true
  }

  #add(table: Table, key: number | string, version: number, sentMs: number): Entry {
    const entry: Entry = { table, key, bytes: BYTES.entry, receiver: null, others: null, version, sentMs }
    table.entries.set(key, entry)
    this.#recent.push(entry)
    this.bytes += entry.bytes
    return entry
  }

  #charge(entry: Entry, bytes: number): void {
    entry.bytes += bytes
    this.bytes += bytes
    while (this.bytes > this.#bytesMax) {
      const isRecent = this.#recent.length > this.#unfinished.length
      const oldest = (isRecent ? this.#recent : this.#unfinished).shift()!
      if (isRecent && isUnfinished(oldest)) this.#unfinished.push(oldest)
      else this.#forget(oldest)
    }
  }

  #forget(entry: Entry): void {
    const { table, key } = entry
    this.bytes -= entry.bytes
    if (table.entries.get(key) === entry) table.entries.delete(key)
    if (table.entries.size === 0 && this.#publishers.delete(table.name))
      this.bytes -= BYTES.table + textBytes(table.name)
  }
}

function includes({ receiver: first, others }: Entry, receiver: string): boolean {
  return first === receiver || others?.has(receiver) === true
}

function isUnfinished({ table: { floor }, key }: Entry): boolean {
  return floor > 0 && (key as number) >= floor
}
