import { hashText } from '../../base/bytes/hash.ts'
import { BackgroundTask } from '../../base/scheduling/background-task.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { RecordKey, RecordPosition, RecordReader, StoredRecord } from '../../kv/records/index.ts'
import { userKey } from '../users-file.ts'
import { decodeUser, USER_LIMITS } from './records.ts'

/** The users that a scan reads in one turn of the event loop. */
const PAGE = 1_000
/** The index is rebuilt when it has gained this many entries more than its last scan found. */
const GROWTH_MIN = 10_000
/** A longer bucket, as of many users with one client id, is not copied for each new entry. */
const FLAT_LENGTH_MAX = 4_096

/** The client ids to which stored users are bound. */
export interface ClientIdBindings {
  /** False while {@link isReserved} can miss a binding, because the users are still being read. */
  readonly isComplete: boolean
  isBound(tenant: string, user: string, clientId: string): boolean
  /** Whether any user of the tenant is bound to the client id. */
  isReserved(tenant: string, clientId: string): boolean
}

/**
 * Finds users by the client id that they are bound to. The index only names candidates, and their records decide, so it
 * may hold outdated entries. A user who is named like its client id needs no entry. Any other costs its name and 5 bytes.
 */
export class BoundClientIds implements ClientIdBindings {
  isComplete = false
  readonly #records: RecordReader
  readonly #unwatch: () => void
  #index = new NameIndex()
  /** The index that a running scan fills. */
  #next: NameIndex | null = null
  #entriesMax = 0
  #position: RecordPosition | null = null
  readonly #scans: BackgroundTask

  constructor(records: RecordReader, clock: Pick<Clock, 'after' | 'monotonic'>) {
    this.#records = records
    this.#scans = new BackgroundTask(clock, () => void this.#scan(this.#next!, this.#position))
    this.#unwatch = records.watch((changed) => this.#changed(changed))
    this.#rebuild()
  }

  isBound(tenant: string, name: string, clientId: string): boolean {
    if (!this.#records.loaded || name.length > USER_LIMITS.nameBytesMax) return false
    return clientIdOf(this.#records.get({ table: 'users', tenant, name })) === clientId
  }

  isReserved(tenant: string, clientId: string): boolean {
    const isBound = (name: string) => this.isBound(tenant, name, clientId)
    return isBound(clientId) || this.#index.some(userKey(tenant, clientId), isBound)
  }

  close(): void {
    this.#unwatch()
    this.#scans.stop()
  }

  #changed(changed: readonly RecordKey[] | null): void {
    if (changed === null) {
      this.isComplete = false
      return this.#rebuild()
    }
    for (const key of changed) {
      if (key.table !== 'users') continue
      const record = this.#records.get(key)
      // A deletion leaves an outdated entry behind, so it also brings the next rebuild closer.
      if (!addUser(this.#index, record) && this.#index.entries > 0) this.#entriesMax -= 2
      if (this.#next !== null) addUser(this.#next, record)
    }
    if (this.#next === null && this.#index.entries > this.#entriesMax) this.#rebuild()
  }

  #rebuild(): void {
    this.#scans.cancel()
    this.#next = this.#records.loaded ? new NameIndex() : null
    if (this.#next !== null) this.#scan(this.#next, null)
  }

  #scan(index: NameIndex, after: RecordPosition | null): void {
    const { records, next } = this.#records.scan({ table: 'users', after, limit: PAGE })
    if (index !== this.#next) return // The read met damage, which began another rebuild.
    for (const record of records) addUser(index, record)
    if (next !== null) {
      this.#position = next
      return this.#scans.wake(1)
    }
    this.#index = index
    this.#next = null
    this.#entriesMax = 2 * index.entries + GROWTH_MIN
    this.isComplete = true
  }
}

/** Returns false if the user needs no entry. */
function addUser(index: NameIndex, record: StoredRecord | null): boolean {
  const clientId = clientIdOf(record)
  if (record === null || clientId === null || clientId === record.name) return false
  index.add(userKey(record.tenant, clientId), record.name)
  return true
}

/** A damaged record binds no client id. Its own user's login reports the damage. */
function clientIdOf(record: StoredRecord | null): string | null {
  try {
    return record && decodeUser(record).clientId
  } catch {
    return null
  }
}

/**
 * A multimap from the hashes of keys to names without control characters. Half of a hash selects a bucket, and the other
 * half tags the name in it. A bucket is one string, because a million map entries would take several times the memory.
 */
class NameIndex {
  entries = 0
  readonly #buckets = new Map<number, string>()

  add(key: string, name: string): void {
    const hash = hashText(key)
    const bucket = this.#buckets.get(hash >>> 16) ?? ''
    const entry = tagOf(hash) + name
    // Unlike `+`, `join` returns a flat string.
    this.#buckets.set(hash >>> 16, bucket.length > FLAT_LENGTH_MAX ? bucket + entry : [bucket, entry].join(''))
    this.entries++
  }

  some(key: string, test: (name: string) => boolean): boolean {
    const hash = hashText(key)
    const bucket = this.#buckets.get(hash >>> 16) ?? ''
    const tag = tagOf(hash)
    for (let at = bucket.indexOf(tag); at >= 0; at = bucket.indexOf(tag, at + 1)) {
      const end = bucket.indexOf('\n', at + 1)
      if (test(bucket.slice(at + tag.length, end < 0 ? undefined : end))) return true
    }
    return false
  }
}

function tagOf(hash: number): string {
  return `\n${(hash & 0xffff).toString(16).padStart(4, '0')}`
}
