import { isValidTopicName } from '../../base/topic.ts'
import { compareBytes } from '../../kv/engine/bytes.ts'
import type { Bounds } from '../../kv/engine/engine.ts'
import type { Reader } from '../../kv/range/coprocessor.ts'
import { attempt, demand, type VerifyReport, visitRecords } from '../../kv/range/verify.ts'
import { readLastValue } from './last-value.ts'
import {
  afterUsageIndex,
  headKey,
  isCounted,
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
import { needsRebuild, readHead, readUsage, type Usage } from './usage-index.ts'

/**
 * Verifies a range's usage counters and expiry index against the retained messages that it stores. An index that is
 * being rebuilt is incomplete, so it is not checked.
 */
export function verifyRetain(reader: Reader, boundary: Bounds, report: VerifyReport): void {
  const indexStart = usageIndexStart(boundary)
  let complete = false
  attempt(indexStart, report, () => {
    complete = indexStart !== null && !needsRebuild(reader, boundary)
  })
  /** The number and size of the retained messages actually found for each tenant, by the tenant's key prefix. */
  const usages = new Map<string, Usage>()
  const usageOf = (name: string) => {
    const usage = usages.get(name) ?? { topics: 0, bytes: 0 }
    usages.set(name, usage)
    return usage
  }
  const counters = complete ? usageKey(indexStart!, new Uint8Array(0)) : null
  visitRecords(reader, report, (key, value) => {
    if (afterUsageIndex(key) !== null) {
      // Also check the counters of tenants that have no messages: they must be zero.
      const bytes = Buffer.from(key)
      if (counters !== null && bytes.indexOf(counters) === 0) usageOf(bytes.toString('latin1', counters.length))
      return
    }
    const tenant = tenantOf(key)
    const { message, deadlineMs } = readSlot(value)
    const topic = topicOf(key)
    demand(isValidTopicName(topic), `"${topic}" is not a valid topic name`)
    demand(
      compareBytes(topicKey(tenant, topic), key) === 0,
      'The storage key of this retained message is corrupt: it does not match its topic',
    )
    if (complete && deadlineMs !== Infinity) {
      demand(
        reader.get(timeKey(indexStart!, deadlineMs, key)) !== undefined,
        'The retained message is missing from the index of expiry times',
      )
    }
    if (!isCounted(value)) return
    if (message) readSlotMessage(key, value)
    else readLastValue(value)
    const usage = usageOf(Buffer.from(key.subarray(0, tenantLength(key))).toString('latin1'))
    usage.topics++
    usage.bytes += slotBytes(key, value)
    if (!message) return
    report.count(tenant, 'retained')
    report.count(tenant, 'retainedBytes', slotBytes(key, value))
  })
  if (complete) checkUsageIndex(reader, boundary, usages, report)
}

function checkUsageIndex(
  reader: Reader,
  boundary: Bounds,
  usages: ReadonlyMap<string, Usage>,
  report: VerifyReport,
): void {
  const indexStart = usageIndexStart(boundary)!
  const total = { topics: 0, bytes: 0 }
  for (const [name, found] of usages) {
    const tenant = Buffer.from(name, 'latin1')
    total.topics += found.topics
    total.bytes += found.bytes
    attempt(usageKey(indexStart, tenant), report, () => demandSame(readUsage(reader, boundary, tenant), found))
  }
  attempt(headKey(indexStart), report, () => {
    demandSame(readHead(reader, boundary)?.total ?? { topics: 0, bytes: 0 }, total)
  })
}

function demandSame(counted: Usage, found: Usage): void {
  const same = counted.topics === found.topics && counted.bytes === found.bytes
  const text = ({ topics, bytes }: Usage) => `${topics} messages of ${bytes} bytes`
  demand(same, `The retained message counters say ${text(counted)}, but ${text(found)} are stored`)
}
