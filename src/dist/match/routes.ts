import { unreachable } from '../../base/assert.ts'
import { isConnectorInbox } from '../../domain/connector-inbox.ts'
import type { InboxId } from '../../domain/ids.ts'
import { isStreamInbox } from '../../domain/stream-inbox.ts'
import type { GroupMember, Receiver } from '../contract.ts'
import { detailOf } from '../store/schema.ts'
import { unpackOptions } from '../subscription-options.ts'
import { HashIndex, mix, Records } from './arena.ts'
import { Interner } from './interner.ts'

/**
 * Index of the field in a subscription's record that identifies the list of all subscriptions to the same topic filter.
 */
const LIST = 0
/**
 * Index of the field that names a subscription's receiver in its route record. The receiver is a node, a persistent
 * session, a plugin's subscriber or a shared group member. The field holds the name's id in the string table.
 */
const NAME = 1
/**
 * Index of the field in a subscription's record that says what kind of subscriber it has. The low 3 bits hold a KIND_
 * constant. The higher bits hold the string table id of the name of the subscriber's shared group or plugin.
 */
const KIND = 2
/**
 * Index of the field in a subscription's record whose meaning depends on the subscriber. For a persistent session, it
 * holds the packed subscription options. For a node, it holds how many members of the shared subscription are on that
 * node.
 */
const DETAIL = 3
const INCARNATION_HIGH = 4
const INCARNATION_LOW = 5
const NEXT = 6
/** In the first route of a list, it holds the last one. */
const PREVIOUS = 7
const CHAIN = 8
/**
 * Index of the field in a subscription's in-memory record that shows when the subscription was last seen on disk. It
 * holds the number of the last storage scan that found the subscription.
 */
const STAMP = 9
/** In the first route of a list: the number of the list's persistent sessions. */
const SESSIONS = 10
const STRIDE = 11

export const KIND_NODE = 0
export const KIND_INBOX = 1
export const KIND_PLUGIN = 2
export const KIND_GROUP_NODE = 3
export const KIND_GROUP_INBOX = 4
/** Added to a subscriber's KIND_ constant if its shared subscription is ordered (`$oshare`). */
const ORDERED = 2
const KIND_BITS = 3
const KIND_MASK = 7

/**
 * The subscription routes of all topic filters, stored as one doubly linked list per filter and indexed by (list,
 * receiver). No list is ever searched, so a million subscribers of one filter cost the same as a million filters with
 * one subscriber each. The only route of a list is not indexed, because most filters of a fleet have one subscriber.
 *
 * Persistent sessions are added at the front of a list, and all other receivers at its end. A match can thus find the
 * others without reading a million sessions.
 */
export class RouteLists {
  readonly #records = new Records(STRIDE)
  readonly #index = new HashIndex(this.#records, CHAIN, (id) => this.#hash(id))
  readonly #names: Interner

  constructor(seed: number) {
    this.#names = new Interner(seed)
  }

  get count(): number {
    return this.#records.count
  }

  /** A number above the id of every entry in the routing table. A scan over all entries stops here. */
  get limit(): number {
    return this.#records.limit
  }

  get bytes(): number {
    return this.#records.bytes + this.#index.bytes + this.#names.bytes
  }

  /** Returns the id of the route to `receiver` in the filter's list that starts at `head`, or 0 if there is none. */
  find(list: number, head: number, receiver: Receiver): number {
    if (head === 0) return 0
    const name = this.#names.find(nameOf(receiver))
    const owner = ownerOf(receiver)
    const ownerId = owner === '' ? 0 : this.#names.find(owner)
    if (name === 0 || (owner !== '' && ownerId === 0)) return 0
    const kind = (ownerId << KIND_BITS) | kindOf(receiver)
    const first = this.next(head) === 0 ? head : this.#index.head(hashOf(list, name, kind))
    for (let id = first; id !== 0; id = this.#records.get(id, CHAIN)) {
      const same = this.#records.get(id, LIST) === list && this.#records.get(id, NAME) === name
      if (same && this.#records.get(id, KIND) === kind) return id
    }
    return 0
  }

  /** Adds a route for `receiver` to the filter's list that starts at `head`, and returns its id. See {@link headAfter}. */
  add(list: number, head: number, receiver: Receiver): number {
    const id = this.#records.alloc()
    const owner = ownerOf(receiver)
    const ownerId = owner === '' ? 0 : this.#names.acquire(owner)
    this.#records.set(id, LIST, list)
    this.#records.set(id, NAME, this.#names.acquire(nameOf(receiver)))
    this.#records.set(id, KIND, (ownerId << KIND_BITS) | kindOf(receiver))
    const isSession = receiver.kind === 'inbox' && isSessionInbox(receiver.inbox)
    if (head === 0) {
      this.#records.set(id, PREVIOUS, id)
      this.#records.set(id, SESSIONS, isSession ? 1 : 0)
      return id
    }
    if (this.next(head) === 0) this.#index.insert(this.#hash(head), head)
    this.#index.insert(this.#hash(id), id)
    const last = this.#records.get(head, PREVIOUS)
    this.#records.set(id, PREVIOUS, last)
    this.#records.set(head, PREVIOUS, id)
    if (isSession) {
      this.#records.set(id, NEXT, head)
      this.#records.set(id, SESSIONS, this.sessions(head) + 1)
    } else this.#records.set(last, NEXT, id)
    return id
  }

  /** Returns the start of a list after the route `added` was added to it at `head`. */
  headAfter(added: number, head: number): number {
    return head === 0 || this.next(added) === head ? added : head
  }

  /** Returns the number of persistent sessions in the list that starts at `head`. */
  sessions(head: number): number {
    return head === 0 ? 0 : this.#records.get(head, SESSIONS)
  }

  /** Whether the route `id` exists and leads to a persistent session. */
  isSession(id: number): boolean {
    return id !== 0 && this.kind(id) === KIND_INBOX && isSessionInbox(this.name(id))
  }

  /** Returns the newest route of a list that leads to no persistent session, or 0. */
  firstOther(head: number): number {
    const last = this.#records.get(head, PREVIOUS)
    return this.isSession(last) ? 0 : last
  }

  nextOther(id: number, head: number): number {
    return id === head ? 0 : this.firstOther(id)
  }

  /** Counts the persistent sessions that are in any of the lists with at least this QoS. It takes 50 ms per million. */
  countDistinct(heads: readonly number[], qosMin: number): number {
    const seen = new Uint8Array((this.#names.limit >>> 3) + 1)
    let count = 0
    for (const head of heads) {
      for (let id = head, left = this.sessions(head); left > 0; id = this.next(id), left--) {
        const name = this.#records.get(id, NAME)
        const bit = 1 << (name & 7)
        if ((seen[name >>> 3]! & bit) !== 0 || unpackOptions(this.detail(id)).qos < qosMin) continue
        seen[name >>> 3]! |= bit
        count++
      }
    }
    return count
  }

  /** Whether the route `id` has this incarnation and the options of `receiver`. */
  equals(id: number, receiver: Receiver, incarnation: number): boolean {
    return this.incarnation(id) === incarnation && (this.detail(id) | 0) === ((detailOf(receiver) ?? 0) | 0)
  }

  /**
   * Updates the routing table entry `id` with a subscription's current options. Returns true if the change affects
   * subscriber lookups.
   * @param incarnation the entry's version number
   * @param stamp identifies the latest scan of storage that found the entry
   */
  update(id: number, receiver: Receiver, incarnation: number, stamp: number): boolean {
    const detail = (detailOf(receiver) ?? 0) | 0
    const high = Math.floor(incarnation / 0x1_0000_0000)
    const low = incarnation | 0
    const newer = this.#records.get(id, INCARNATION_HIGH) !== high || this.#records.get(id, INCARNATION_LOW) !== low
    const changed = this.#records.get(id, DETAIL) !== detail || (newer && carriesIncarnation(this.kind(id)))
    this.#records.set(id, DETAIL, detail)
    this.#records.set(id, INCARNATION_HIGH, high)
    this.#records.set(id, INCARNATION_LOW, low)
    this.#records.set(id, STAMP, stamp)
    return changed
  }

  /**
   * Removes the route `id` from its topic filter's linked list, which currently starts at `head`. Returns the list's
   * new head.
   */
  remove(id: number, head: number): number {
    const next = this.#records.get(id, NEXT)
    const previous = this.#records.get(id, PREVIOUS)
    const first = id === head ? next : head
    if (first !== 0) {
      this.#records.set(next || head, PREVIOUS, previous)
      if (id !== head) this.#records.set(previous, NEXT, next)
      this.#records.set(first, SESSIONS, this.sessions(head) - (this.isSession(id) ? 1 : 0))
      this.#index.remove(this.#hash(id), id)
      if (this.next(first) === 0) {
        this.#index.remove(this.#hash(first), first)
        this.#records.set(first, CHAIN, 0)
      }
    }
    const owner = this.#records.get(id, KIND) >>> KIND_BITS
    if (owner !== 0) this.#names.release(owner)
    this.#names.release(this.#records.get(id, NAME))
    this.#records.free(id)
    return first
  }

  next(id: number): number {
    return this.#records.get(id, NEXT)
  }

  /**
   * Each topic filter has a list of its routes. Returns the id of the list that contains route `id`, or 0 if there is
   * no such route.
   */
  list(id: number): number {
    return this.#records.get(id, NAME) === 0 ? 0 : this.#records.get(id, LIST)
  }

  stamp(id: number): number {
    return this.#records.get(id, STAMP)
  }

  /**
   * Returns what kind of receiver a subscription route delivers to, as a KIND_ constant: a node, a persistent session,
   * a shared group member or a plugin. The result does not distinguish ordered from unordered shared groups.
   */
  kind(id: number): number {
    const kind = this.#records.get(id, KIND) & KIND_MASK
    return kind > KIND_GROUP_INBOX ? kind - ORDERED : kind
  }

  ordered(id: number): boolean {
    return (this.#records.get(id, KIND) & KIND_MASK) > KIND_GROUP_INBOX
  }

  /**
   * Returns a number that identifies the shared subscription group of the routing table entry `id`. It is derived from
   * the group's name and whether the group is ordered. It stays the same as long as the group has entries.
   */
  groupKey(id: number): number {
    const kind = this.#records.get(id, KIND)
    return ((kind >>> KIND_BITS) << 1) | ((kind & KIND_MASK) > KIND_GROUP_INBOX ? 1 : 0)
  }

  name(id: number): string {
    return this.#names.text(this.#records.get(id, NAME))
  }

  /** Returns the name of the shared subscription group or plugin that owns the routing table entry `id`. */
  owner(id: number): string {
    return this.#names.text(this.#records.get(id, KIND) >>> KIND_BITS)
  }

  detail(id: number): number {
    return this.#records.get(id, DETAIL) >>> 0
  }

  incarnation(id: number): number {
    const high = this.#records.get(id, INCARNATION_HIGH)
    return high * 0x1_0000_0000 + (this.#records.get(id, INCARNATION_LOW) >>> 0)
  }

  member(id: number): GroupMember {
    return this.kind(id) === KIND_GROUP_NODE
      ? { kind: 'node', node: this.name(id), count: this.detail(id) }
      : { kind: 'inbox', inbox: this.name(id) as InboxId, incarnation: this.incarnation(id) }
  }

  receiver(id: number): Receiver {
    const kind = this.kind(id)
    if (kind === KIND_NODE) return { kind: 'node', node: this.name(id) }
    if (kind === KIND_PLUGIN) return { kind: 'plugin', broker: this.owner(id), receiver: this.name(id) }
    if (kind !== KIND_INBOX) {
      return { kind: 'group', group: this.owner(id), ordered: this.ordered(id), member: this.member(id) }
    }
    return { kind: 'inbox', inbox: this.name(id) as InboxId, options: unpackOptions(this.detail(id)) }
  }

  #hash(id: number): number {
    return hashOf(this.#records.get(id, LIST), this.#records.get(id, NAME), this.#records.get(id, KIND))
  }
}

/** Connectors and streams have routes of the same kind, with reserved names. */
export function isSessionInbox(inbox: string): boolean {
  return !isConnectorInbox(inbox) && !isStreamInbox(inbox)
}

function hashOf(list: number, name: number, kind: number): number {
  return mix(mix(list, name), kind)
}

/**
 * True if a matched subscription of this kind includes its subscriber's incarnation number. Persistent sessions and
 * plugins have one, but nodes do not.
 */
function carriesIncarnation(kind: number): boolean {
  return kind === KIND_INBOX || kind === KIND_GROUP_INBOX || kind === KIND_PLUGIN
}

function kindOf(receiver: Receiver): number {
  switch (receiver.kind) {
    case 'node':
      return KIND_NODE
    case 'inbox':
      return KIND_INBOX
    case 'plugin':
      return KIND_PLUGIN
    case 'group':
      return (receiver.member.kind === 'node' ? KIND_GROUP_NODE : KIND_GROUP_INBOX) + (receiver.ordered ? ORDERED : 0)
    default:
      return unreachable(receiver)
  }
}

function nameOf(receiver: Receiver): string {
  switch (receiver.kind) {
    case 'node':
      return receiver.node
    case 'inbox':
      return receiver.inbox
    case 'plugin':
      return receiver.receiver
    case 'group':
      return receiver.member.kind === 'node' ? receiver.member.node : receiver.member.inbox
    default:
      return unreachable(receiver)
  }
}

/** Returns the name of the shared subscription group or the plugin that a subscriber belongs to, or '' if neither. */
function ownerOf(receiver: Receiver): string {
  if (receiver.kind === 'group') return receiver.group
  return receiver.kind === 'plugin' ? receiver.broker : ''
}
