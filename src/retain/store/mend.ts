import type { Bounds } from '../../kv/engine/engine.ts'
import { type Mend, under } from '../../kv/mend/mend.ts'
import {
  afterUsageIndex,
  headKey,
  isCounted,
  lastValueOwner,
  readSlot,
  slotBytes,
  tenantLength,
  tenantOf,
  timeKey,
  topicOf,
  usageIndexStart,
  usageKey,
} from './schema.ts'
import { encodeHead, encodeUsage, readHead, type Usage } from './usage-index.ts'

const NO_BYTES = new Uint8Array(0)

/** Rebuilds the usage index of each range that has lost records. */
export function mendRetained(mend: Mend): void {
  for (const range of mend.rangesOf('retain')) if (mend.affects('retain', range)) rebuildIndex(mend, range)
}

function rebuildIndex(mend: Mend, range: Bounds): void {
  const index = usageIndexStart(range)
  if (index === null) return
  const mayLackDeadlines =
    mend.affects('retain', under(index)) || readHead(mend.reader('retain'), range)?.position !== null
  const total = { topics: 0, bytes: 0 }
  const usages = new Map<string, Usage>()
  for (const { key, value } of mend.rows('retain', range)) {
    if (afterUsageIndex(key) !== null) continue
    const { deadlineMs } = readSlot(value)
    if (mayLackDeadlines && deadlineMs !== Infinity) mend.set('retain', timeKey(index, deadlineMs, key), NO_BYTES)
    if (!isCounted(value)) continue
    const tenant = Buffer.from(key).toString('latin1', 0, tenantLength(key))
    if (!usages.has(tenant)) usages.set(tenant, { topics: 0, bytes: 0 })
    for (const usage of [total, usages.get(tenant)!]) {
      usage.topics++
      usage.bytes += slotBytes(key, value)
    }
  }
  mend.clear('retain', under(usageKey(index, NO_BYTES)))
  for (const [tenant, usage] of usages)
    mend.set('retain', usageKey(index, Buffer.from(tenant, 'latin1')), encodeUsage(usage))
  mend.set('retain', headKey(index), encodeHead({ end: range.end ?? null, position: null, total }))
}

export function nameRetained(key: Uint8Array): string {
  if (afterUsageIndex(key) !== null) return 'index of the retained messages'
  const owner = lastValueOwner(tenantOf(key))
  if (owner !== null) return `value that a rule of tenant ${JSON.stringify(owner)} remembers for "changed"`
  return `retained message ${JSON.stringify(topicOf(key))} of tenant ${JSON.stringify(tenantOf(key))}`
}
