/**
 * The records of the table `usage`. README.md explains them. Values are JSON.
 *
 *     tenant   name                   value
 *     TENANT   account/ID             Account
 *     TENANT   day/DATE/ID            the account's totals of that day, in the order of TOTALS
 *     ''       levels/TENANT          Levels
 *     ''       writer/NODE/START      Progress
 *     ''       range/KEY_SPACE/RANGE  the range's first key, in base64
 *     ''       month/MONTH/TENANT     true: the tenant has records that expire with this month
 *     ''       deleted/TENANT         see features/tenant/deletion/history.ts
 */
import { asBuffer } from '../../base/bytes/binary.ts'
import type { RecordStore } from '../../kv/client/record-store.ts'
import type { RecordPosition, RecordWrite, StoredRecord } from '../../kv/records/index.ts'
import { formatDay } from './days.ts'

const PAGE = 64

export type UsageTable = Pick<RecordStore, 'get' | 'getMany' | 'scan' | 'write' | 'sync'>

/** One tenant in one cluster, from its first usage to its deletion. */
export interface Account {
  deletedAtMs: number | null
}

export interface Levels {
  /** The account that this cluster adds to. Null before the first usage and after a deletion. */
  account: string | null
  /** The open connections, by writer. The time before `sinceMs` is already in the daily totals. */
  connections: Record<string, { count: number; sinceMs: number }>
  /** The stored bytes, by `KEY_SPACE/RANGE`. */
  stored: Record<string, number>
  storedSinceMs: number
}

export interface Progress {
  /** The writer's latest round, and how many of its entries are stored. */
  round: number
  written: number
  /** The heartbeat: the writer's connection levels are known to have held until this time. */
  seenMs: number
}

/** `type` does not exist at run time. */
export type Key<Value> = RecordPosition & { type?: Value }

export const KEYS = {
  account: (tenant: string, id: string): Key<Account> => ({ tenant, name: `account/${id}` }),
  day: (tenant: string, day: number, id: string): Key<number[]> => ({ tenant, name: `day/${formatDay(day)}/${id}` }),
  levels: (tenant: string): Key<Levels> => ({ tenant: '', name: `levels/${tenant}` }),
  writer: (id: string): Key<Progress> => ({ tenant: '', name: `writer/${id}` }),
  range: (id: string): Key<string> => ({ tenant: '', name: `range/${id}` }),
  month: (day: number, tenant: string): Key<true> => ({
    tenant: '',
    name: `month/${formatDay(day).slice(0, 7)}/${tenant}`,
  }),
}

/** Yields the records whose names begin with that of `prefix`, each with the rest of its name. */
export function* scan<Value>(
  records: UsageTable,
  { tenant, name: prefix }: Key<Value>,
  from = '',
): Generator<[rest: string, value: Value]> {
  for (let after: RecordPosition | null = { tenant, name: prefix + from }; after !== null;) {
    const page = records.scan({ table: 'usage', tenant, prefix, after, limit: PAGE })
    for (const { name, value } of page.records) yield [name.slice(prefix.length), decode<Value>(value)]
    after = page.next
  }
}

/** Returns the first tenant with usage whose name is after `tenant`, which may be empty. */
export function tenantAfter(records: UsageTable, tenant: string): string | null {
  return records.scan({ table: 'usage', after: { tenant, name: '~' }, limit: 1 }).records[0]?.tenant ?? null
}

function decode<Value>(bytes: Uint8Array): Value {
  return JSON.parse(asBuffer(bytes).toString()) as Value
}

/** Changes to the local copy of the table, which are stored together unless one of the changed records is outdated. */
export class Transaction {
  readonly records: UsageTable
  readonly #read = new Map<string, StoredRecord | null>()
  readonly #writes = new Map<string, RecordWrite>()
  #bytes = 0

  constructor(records: UsageTable) {
    this.records = records
  }

  get isEmpty(): boolean {
    return this.#writes.size === 0
  }

  /** Until it is full, a transaction has capacity for one more tenant within `RECORD_LIMITS`. */
  get isFull(): boolean {
    return this.#writes.size >= 200 || this.#read.size >= 1_000 || this.#bytes >= 128 * 1024
  }

  get<Value>(key: Key<Value>): Value | null {
    const value = (this.#writes.get(idOf(key)) ?? this.#stored(key))?.value ?? null
    return value === null ? null : decode<Value>(value)
  }

  /** Reads records with one call to the storage engine, ahead of their use. */
  prefetch(keys: readonly RecordPosition[]): void {
    const missing = keys.filter((key) => !this.#read.has(idOf(key)))
    const records = this.records.getMany(missing.map(({ tenant, name }) => ({ table: 'usage', tenant, name })))
    for (const [i, key] of missing.entries()) this.#read.set(idOf(key), records[i] ?? null)
  }

  /** Null deletes the record. */
  set<Value>(key: Key<Value>, content: Value | null): void {
    const value = content === null ? null : Buffer.from(JSON.stringify(content))
    const expected = this.#stored(key)?.version ?? 0
    this.#bytes += value?.length ?? 0
    this.#writes.set(idOf(key), { table: 'usage', tenant: key.tenant, name: key.name, value, expected })
  }

  create<Value>(key: Key<Value>, content: Value): void {
    if (this.get(key) === null) this.set(key, content)
  }

  /** Returns false after a conflict. The local copy then has the conflicting change. */
  async commit(): Promise<boolean> {
    return this.isEmpty || (await this.records.write([...this.#writes.values()])).conflicts.length === 0
  }

  #stored(key: RecordPosition): StoredRecord | null {
    const id = idOf(key)
    return this.#read.getOrInsertComputed(id, () =>
      this.records.get({ table: 'usage', tenant: key.tenant, name: key.name }),
    )
  }
}

function idOf({ tenant, name }: RecordPosition): string {
  return `${tenant}\0${name}`
}
