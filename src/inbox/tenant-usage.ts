import type { TenantId } from '../base/ids.ts'
import { OTHER_TENANTS } from '../events/index.ts'
import { compareBytes } from '../kv/engine/bytes.ts'
import type { Cursor } from '../kv/engine/engine.ts'
import type { Reader } from '../kv/range/coprocessor.ts'
import type { StoredTenants, TenantStored } from './contract.ts'
import { decodeGroup } from './store/group-record.ts'
import { decodeSession, decodeTally } from './store/records.ts'
import {
  GROUP_MARK,
  inboxEnd,
  isTransientMember,
  KIND_GROUP,
  KIND_INDEX,
  KIND_SESSION,
  KIND_TALLY,
  ownEnd,
  parseStart,
  startOf,
  withKind,
} from './store/schema.ts'

/** Inboxes counted at a time, about 1 ms of reads: routes are loaded meanwhile, which publishers wait for. */
const SLICE = 64
/** Keys that are passed one by one, which costs a tenth of finding the next inbox by its key. */
const NEAR = 8

export function noneStored(): TenantStored {
  return { sessions: 0, attached: 0, messages: 0, bytes: 0, subscriptions: 0, members: 0 }
}

function add(sum: TenantStored, stored: TenantStored, sign: 1 | -1 = 1): void {
  sum.sessions += sign * stored.sessions
  sum.attached += sign * stored.attached
  sum.messages += sign * stored.messages
  sum.bytes += sign * stored.bytes
  sum.subscriptions += sign * stored.subscriptions
  sum.members += sign * stored.members
}

function isNothing({ sessions, attached, messages, bytes, subscriptions, members }: TenantStored): boolean {
  return !(sessions || attached || messages || bytes || subscriptions || members)
}

/** What a range holds, by tenant; who has nothing is not in it. */
type RangeStored = Map<TenantId, TenantStored>

/** What tenants have in the ranges that are open here. */
export class StoredBook implements StoredTenants {
  readonly #ranges = new Map<string, RangeStored>()
  /** Tenants of whom {@link changes} has not told yet. */
  #changed = new Set<TenantId>()
  #asked: ReadonlySet<string> = new Set()

  /** Begins a range anew. */
  open(range: string): void {
    this.close(range)
    this.#ranges.set(range, new Map())
  }

  close(range: string): void {
    this.#touchAll(range)
    this.#ranges.delete(range)
  }

  add(range: string, tenant: TenantId, stored: TenantStored, sign: 1 | -1 = 1): void {
    const tenants = this.#ranges.get(range)
    if (tenants === undefined) return
    let sum = tenants.get(tenant)
    if (sum === undefined) tenants.set(tenant, (sum = noneStored()))
    add(sum, stored, sign)
    if (isNothing(sum)) tenants.delete(tenant)
    this.#changed.add(tenant)
  }

  /** `right` is a part of `left` from now on. */
  join(left: string, right: string): void {
    for (const [tenant, stored] of this.#ranges.get(right) ?? []) this.add(left, tenant, stored)
    this.close(right)
  }

  /** @param ranges absent: all */
  sum(ranges?: ReadonlySet<string>): TenantStored {
    const sum = noneStored()
    for (const [range, tenants] of this.#ranges) {
      if (ranges?.has(range) ?? true) for (const stored of tenants.values()) add(sum, stored)
    }
    return sum
  }

  named(tenantsMax: number, ranges?: ReadonlySet<string>): ReadonlyMap<string, TenantStored> {
    const named = new Map<string, TenantStored>()
    for (const [range, tenants] of this.#ranges) {
      if (ranges !== undefined && !ranges.has(range)) continue
      for (const [tenant, stored] of tenants) {
        const name = named.has(tenant) || named.size < tenantsMax ? tenant : OTHER_TENANTS
        let sum = named.get(name)
        if (sum === undefined) named.set(name, (sum = noneStored()))
        add(sum, stored)
      }
    }
    return named
  }

  of(tenant: TenantId): TenantStored {
    const sum = noneStored()
    for (const range of this.#asked) {
      const stored = this.#ranges.get(range)?.get(tenant)
      if (stored !== undefined) add(sum, stored)
    }
    return sum
  }

  changes(ranges: Iterable<string>): ReadonlySet<TenantId> {
    const before = this.#asked
    this.#asked = new Set(ranges)
    for (const range of before) if (!this.#asked.has(range)) this.#touchAll(range)
    for (const range of this.#asked) if (!before.has(range)) this.#touchAll(range)
    const changed = this.#changed
    this.#changed = new Set()
    return changed
  }

  #touchAll(range: string): void {
    for (const tenant of this.#ranges.get(range)?.keys() ?? []) this.#changed.add(tenant)
  }
}

/**
 * Adds up what is in a range when it is opened, in slices, so that a start waits for none of it: a cursor keeps that
 * moment, and what is applied since adds to it. Queues are not read.
 */
export class StoredCount {
  readonly #cursor: Cursor
  readonly #book: StoredBook
  readonly #defer: (callback: () => void) => void
  /** Whose it is; null: nobody's any more. */
  #range: string | null
  /** Who had it until this began, and has counted it. */
  #from: string | null
  #more: boolean
  #ended = false

  constructor(
    reader: Reader,
    { book, range, from }: { book: StoredBook; range: string; from: string | null },
    defer: (callback: () => void) => void,
  ) {
    this.#book = book
    this.#range = range
    this.#from = from
    this.#defer = defer
    this.#cursor = reader.cursor({})
    this.#more = this.#cursor.next()
    this.#slice()
  }

  get ended(): boolean {
    return this.#ended
  }

  /** A range is a part of another one, or, null, is here no more. */
  moved(range: string, to: string | null): void {
    if (this.#range === range) this.#range = to
    if (this.#from === range) this.#from = to
    if (this.#range === this.#from) this.#end()
  }

  #end(): void {
    if (this.#ended) return
    this.#ended = true
    this.#cursor.close()
  }

  #found(tenant: TenantId, stored: TenantStored): void {
    if (this.#range !== null) this.#book.add(this.#range, tenant, stored)
    if (this.#from !== null) this.#book.add(this.#from, tenant, stored, -1)
  }

  #slice(): void {
    if (this.#ended) return
    for (let left = SLICE; this.#more && left > 0; left--) this.#countOne()
    if (this.#more) this.#defer(() => this.#slice())
    else this.#end()
  }

  #countOne(): void {
    const cursor = this.#cursor
    const start = startOf(cursor.key)
    if (start === null) {
      this.#more = cursor.seek(ownEnd(undefined)) // the first range's own records
      return
    }
    const { length } = start
    // The time index of a range stands before its first inbox, and its keys begin like those of that one.
    if (cursor.key[length] === KIND_INDEX) {
      this.#more = cursor.seek(withKind(start, KIND_SESSION))
      return
    }
    const end = inboxEnd(start)
    const { tenant, inbox } = parseStart(start)
    const stored = noneStored()
    const isAt = (kind: number) => cursor.key[length] === kind && start.equals(cursor.key.subarray(0, length))
    // An inbox begins with its session and its tally.
    if (isAt(KIND_SESSION)) {
      const session = decodeSession(cursor.value)
      stored.sessions++
      stored.subscriptions += session.filters
      if (session.attached) stored.attached++
      this.#more = cursor.next()
    }
    if (this.#more && isAt(KIND_TALLY)) {
      const { messages, bytes } = decodeTally(cursor.value)
      stored.messages += messages
      stored.bytes += bytes
    }
    if (this.#more && inbox.startsWith(GROUP_MARK) && cursor.seek(withKind(start, KIND_GROUP)) && isAt(KIND_GROUP)) {
      stored.members += decodeGroup(cursor.value).members.filter((member) => !isTransientMember(member)).length
    }
    this.#found(tenant, stored)
    for (let left = NEAR; this.#more && compareBytes(cursor.key, end) < 0; left--) {
      this.#more = left > 0 ? cursor.next() : cursor.seek(end)
    }
  }
}
