import { isDeepStrictEqual } from 'node:util'
import { asBuffer } from '../../base/bytes/binary.ts'
import type { TenantId } from '../../domain/ids.ts'
import { within } from '../../kv/engine/bytes.ts'
import type { KeySpaceName, RangeDescriptor } from '../../kv/range/coprocessor.ts'
import type { RangeBytes } from '../../tenant/usage/range-bytes.ts'
import { KEYS, type Levels, scan, type Transaction, type UsageTable } from './records.ts'

/** The number of tenants' levels that one step reads. */
const STEP = 128
/** A range's first key is cut to this length, so that it fits into a record. */
const START_BYTES_MAX = 32 * 1024

interface LedRange {
  range: RangeDescriptor
  source: RangeBytes
}

/** Returns a tenant's stored bytes by range, or null if `stored` is still right. */
export type Measure = (tenant: TenantId, stored: Levels['stored']) => Levels['stored'] | null

/** Measures the ranges that this process leads. Levels are stored by range, so a change of leader writes nothing. */
export class StoredBytes {
  readonly #sources: ReadonlyMap<KeySpaceName, RangeBytes>
  readonly #led: (keySpace: KeySpaceName) => readonly RangeDescriptor[]
  /** The epochs of the led ranges, by id, for which all differences from the stored levels are in `#changed`. */
  readonly #followed = new Map<string, string>()
  #changed = new Set<TenantId>()

  constructor(
    sources: ReadonlyMap<KeySpaceName, RangeBytes>,
    led: (keySpace: KeySpaceName) => readonly RangeDescriptor[],
  ) {
    this.#sources = sources
    this.#led = led
    for (const source of sources.values()) {
      source.onChange = (range, tenant) => {
        if (this.#followed.has(range)) this.#changed.add(tenant)
      }
    }
  }

  /** Returns the tenants whose bytes may have changed. Only an election or a new epoch makes it read all levels. */
  async changes(records: UsageTable, pause: () => Promise<void>): Promise<ReadonlySet<TenantId>> {
    const led = this.#ledRanges()
    const fresh = [...led.values()].filter(({ range }) => this.#followed.get(range.id) !== JSON.stringify(range.epoch))
    if (fresh.length > 0) {
      // Until the scan is complete, the ranges are followed under no epoch, so that a failed scan is repeated.
      for (const { range } of fresh) this.#followed.set(range.id, '')
      const affected = new Set<string>()
      for (const [id, start] of scan(records, KEYS.range(''))) if (covers(fresh, id, start)) affected.add(id)
      let count = 0
      for (const [tenant, { stored }] of affected.size === 0 ? [] : scan(records, KEYS.levels(''))) {
        if (Object.keys(stored).some((id) => affected.has(id))) this.#changed.add(tenant as TenantId)
        if (++count % STEP === 0) await pause()
      }
      for (const { range, source } of fresh) {
        for (const tenant of source.tenantsIn(range.id)) this.#changed.add(tenant)
        this.#followed.set(range.id, JSON.stringify(range.epoch))
      }
    }
    const changed = this.#changed
    this.#changed = new Set()
    return changed
  }

  measureIn(transaction: Transaction): Measure {
    const led = this.#ledRanges()
    const ranges = [...led.values()]
    const replaced = new Map<string, boolean>()
    const isReplaced = (id: string): boolean => {
      return replaced.getOrInsertComputed(id, () => led.has(id) || covers(ranges, id, transaction.get(KEYS.range(id))))
    }
    return (tenant, before) => {
      const stored = Object.fromEntries(Object.entries(before).filter(([id]) => !isReplaced(id)))
      for (const [id, { range, source }] of led) {
        const bytes = source.bytesIn(range.id, tenant)
        if (bytes <= 0) continue
        if (transaction.get(KEYS.range(id)) === null) {
          if (transaction.isFull) {
            this.#changed.add(tenant)
            continue
          }
          transaction.set(
            KEYS.range(id),
            range.start ? asBuffer(range.start).toString('base64', 0, START_BYTES_MAX) : '',
          )
        }
        stored[id] = bytes
      }
      return isDeepStrictEqual(stored, before) ? null : stored
    }
  }

  /** Also stops following the ranges that this process no longer leads. */
  #ledRanges(): Map<string, LedRange> {
    const led = new Map<string, LedRange>()
    for (const [keySpace, source] of this.#sources)
      for (const range of this.#led(keySpace)) led.set(`${keySpace}/${range.id}`, { range, source })
    const ids = new Set(Array.from(led.values(), ({ range }) => range.id))
    for (const id of this.#followed.keys()) if (!ids.has(id)) this.#followed.delete(id)
    return led
  }
}

/** Whether one of the ranges is the range `id`, or has absorbed it. A range's first key never changes. */
function covers(ranges: readonly LedRange[], id: string, start: string | null): boolean {
  if (start === null) return false
  const key = Buffer.from(start, 'base64')
  return ranges.some(({ range }) => id.startsWith(`${range.service}/`) && within(key, range))
}
