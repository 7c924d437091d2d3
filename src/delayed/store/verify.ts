import type { TenantId } from '../../base/ids.ts'
import { isValidTopicName } from '../../base/topic.ts'
import { compareBytes } from '../../kv/engine/bytes.ts'
import type { Reader } from '../../kv/range/coprocessor.ts'
import { attempt, demand, type VerifyReport, visitRecords } from '../../kv/range/verify.ts'
import type { DelayedUsage } from '../contract.ts'
import {
  CIVIL_DUE,
  decodeBatch,
  decodeHead,
  decodeMarks,
  decodeRecord,
  dueMsOf,
  ID_BYTES,
  PART,
  parseKey,
  partKey,
} from './schema.ts'

/** Verifies a range's delayed messages, and each tenant's counters and batch against them. */
export function verifyDelayed(reader: Reader, report: VerifyReport): void {
  const tenants = new Map<TenantId, DelayedUsage & { firstId: Uint8Array | null; firstCivilId?: Uint8Array }>()
  visitRecords(reader, report, (key, value) => {
    const { tenant, part, suffix } = parseKey(key)
    const found = tenants.get(tenant) ?? { messages: 0, bytes: 0, firstId: null }
    tenants.set(tenant, found)
    if (part === PART.marks) decodeMarks(value)
    else if (part === PART.batch) {
      const isStored = (id: Uint8Array) => reader.get(partKey(tenant, PART.message, id)) !== undefined
      demand(decodeBatch(value)?.ids.every(isStored), 'A delayed message that is being published is missing')
    } else if (part !== PART.head) {
      demand(part === PART.message && suffix.length === ID_BYTES, 'The key is not one of the delayed message store')
      found.messages++
      found.bytes += value.length
      found.firstId ??= suffix
      if (dueMsOf(suffix) >= CIVIL_DUE) found.firstCivilId ??= suffix
      const { topic } = decodeRecord(value).message
      demand(isValidTopicName(topic), `"${topic}" is not a valid topic name`)
      report.count(tenant, 'delayed')
      report.count(tenant, 'delayedBytes', value.length)
    }
  })
  const text = ({ messages, bytes }: DelayedUsage) => `${messages} messages of ${bytes} bytes`
  for (const [tenant, found] of tenants) {
    const key = partKey(tenant, PART.head)
    attempt(key, report, () => {
      const head = decodeHead(reader.get(key))
      demand(
        text(head) === text(found),
        `The delayed message counters say ${text(head)}, but ${text(found)} are stored`,
      )
      demand(
        isBound(head.from, found.firstId) && isBound(head.civilFrom, found.firstCivilId),
        'A delayed message is due before the earliest due time that is recorded for its tenant',
      )
    })
  }
}

function isBound(bound: Uint8Array | null | undefined, id: Uint8Array | null | undefined): boolean {
  return !id || (!!bound && compareBytes(bound, id) <= 0)
}
