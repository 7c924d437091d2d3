import { isValidTopicName } from '../../domain/topic.ts'
import { equalKeys, within } from '../../kv/engine/bytes.ts'
import type { Bounds } from '../../kv/engine/engine.ts'
import { BoundedReader } from '../../kv/range/boundary.ts'
import { demand, type Pass, under } from '../../kv/range/reconcile.ts'
import { readLastValue } from './last-value.ts'
import {
  afterUsageIndex,
  headKey,
  isCounted,
  lastValueOwner,
  readSlot,
  readSlotMessage,
  slotBytes,
  tenantLength,
  tenantOf,
  timeKey,
  topicKey,
  topicOf,
  usageIndexStart,
  usageKey,
} from './schema.ts'
import { decodeUsage, encodeHead, encodeUsage, needsRebuild, readHead, type Usage } from './usage-index.ts'

const NO_BYTES = new Uint8Array(0)
const UNUSED: Usage = { topics: 0, bytes: 0 }

/** Reconciles each range's usage counters and expiry index with the retained messages that it stores. */
export function reconcileRetained(pass: Pass): void {
  for (const range of pass.scope.ranges) if (pass.affects(range)) reconcileRange(pass, range)
}

function reconcileRange(pass: Pass, range: Bounds): void {
  const reader = new BoundedReader(pass.scope.reader, range)
  const start = usageIndexStart(range)
  let isComplete = false
  if (start !== null) pass.check(start, () => (isComplete = !needsRebuild(reader, range)))
  // An index that is being rebuilt is incomplete. A mend completes it, because it may count messages that are lost.
  const index = isComplete || pass.scope.mode === 'mend' ? start : null
  const counters = index && usageKey(index, NO_BYTES)
  const total = { ...UNUSED }
  /** The number and size of the retained messages found for each tenant, by the tenant's key prefix. */
  const usages = new Map<string, Usage>()
  const usageOf = (tenant: Buffer): Usage => {
    const name = tenant.toString('latin1')
    if (!usages.has(name)) usages.set(name, { ...UNUSED })
    return usages.get(name)!
  }
  pass.visit(range, (key, value) => {
    if (afterUsageIndex(key) !== null) {
      // Also check the counters of tenants that have no messages: they must be zero.
      if (counters !== null && within(key, under(counters))) usageOf(key.subarray(counters.length))
      return
    }
    const [tenant, topic] = [tenantOf(key), topicOf(key)]
    const { message, deadlineMs } = readSlot(value)
    demand(isValidTopicName(topic), `"${topic}" is not a valid topic name`)
    demand(
      equalKeys(topicKey(tenant, topic), key),
      'The storage key of this retained message is corrupt: it does not match its topic',
    )
    if (index !== null && deadlineMs !== Infinity) {
      const entry = timeKey(index, deadlineMs, key)
      pass.expect(pass.has(entry), 'The retained message is missing from the index of expiry times')
      pass.set(entry, NO_BYTES)
    }
    if (!isCounted(value)) return
    for (const usage of [total, usageOf(key.subarray(0, tenantLength(key)))]) {
      usage.topics++
      usage.bytes += slotBytes(key, value)
    }
    if (!message) return void readLastValue(value)
    readSlotMessage(key, value)
    pass.report.count?.(tenant, 'retained')
    pass.report.count?.(tenant, 'retainedBytes', slotBytes(key, value))
  })
  if (index === null) return
  for (const [name, found] of usages) {
    const key = usageKey(index, Buffer.from(name, 'latin1'))
    pass.check(key, () => {
      const stored = reader.get(key)
      expectUsage(pass, stored === undefined ? UNUSED : decodeUsage(stored), found)
      pass.set(key, found.topics === 0 ? null : encodeUsage(found))
    })
  }
  pass.check(headKey(index), () => {
    expectUsage(pass, readHead(reader, range)?.total ?? UNUSED, total)
    pass.expect(isComplete, 'The index of the retained messages is incomplete')
    pass.set(headKey(index), encodeHead({ end: range.end ?? null, position: null, total }))
  })
}

function expectUsage(pass: Pass, counted: Usage, found: Usage): void {
  const text = ({ topics, bytes }: Usage) => `${topics} messages of ${bytes} bytes`
  pass.expect(
    text(counted) === text(found),
    `The retained message counters say ${text(counted)}, but ${text(found)} are stored`,
  )
}

export function nameRetained(key: Uint8Array): string {
  if (afterUsageIndex(key) !== null) return 'index of the retained messages'
  const owner = lastValueOwner(tenantOf(key))
  if (owner !== null) return `value that a message rule of tenant ${JSON.stringify(owner)} remembers for "changed"`
  return `retained message ${JSON.stringify(topicOf(key))} of tenant ${JSON.stringify(tenantOf(key))}`
}
