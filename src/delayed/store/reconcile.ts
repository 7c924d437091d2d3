import { isValidTopicName } from '../../domain/topic.ts'
import { compareBytes } from '../../kv/engine/bytes.ts'
import { demand, type GroupCheck, type Pass, describeTotals as text } from '../../kv/range/reconcile.ts'
import {
  CIVIL_DUE,
  decodeBatch,
  decodeHead,
  decodeMarks,
  decodeRecord,
  dueMsOf,
  encodeHead,
  formatId,
  type Head,
  ID_BYTES,
  PART,
  parseKey,
  partKey,
} from './schema.ts'

/** Reconciles each tenant's head and batch with its delayed messages. */
export function reconcileDelayed(pass: Pass): void {
  const prefixOf = (key: Uint8Array) => key.subarray(0, key.indexOf(0) + 1 || key.length)
  pass.visitGroups({}, prefixOf, (prefix) => checkTenant(pass, prefix))
}

function checkTenant(pass: Pass, prefix: Buffer): GroupCheck {
  const { tenant } = parseKey(prefix)
  const found: Omit<Head, 'lastNumber'> = { messages: 0, bytes: 0, from: null }
  const visit: GroupCheck['visit'] = (key, value) => {
    const { part, suffix: id } = parseKey(key)
    if (part === PART.marks) decodeMarks(value)
    else if (part === PART.batch) {
      const isWhole = decodeBatch(value)!.ids.every((each) => pass.has(partKey(tenant, PART.message, each)))
      pass.expect(isWhole, 'A delayed message that is being published is missing')
      // The positions in a batch are publish numbers, so its other messages must be claimed again.
      pass.set(key, null)
    } else if (part !== PART.head) {
      demand(part === PART.message && id.length === ID_BYTES, 'The key is not one of the delayed message store')
      found.messages++
      found.bytes += value.length
      found.from ??= id
      if (dueMsOf(id) >= CIVIL_DUE) found.civilFrom ??= id
      const { topic } = decodeRecord(value).message
      demand(isValidTopicName(topic), `"${topic}" is not a valid topic name`)
      pass.report.count?.(tenant, 'delayed')
      pass.report.count?.(tenant, 'delayedBytes', value.length)
    }
  }
  const headKey = partKey(tenant, PART.head)
  const checkHead = (): void => {
    const stored = pass.scope.reader.get(headKey)
    const head = decodeHead(stored)
    pass.expect(
      text(head) === text(found),
      `The delayed message counters say ${text(head)}, but ${text(found)} are stored`,
    )
    pass.expect(
      isBound(head.from, found.from) && isBound(head.civilFrom, found.civilFrom),
      'A delayed message is due before the earliest due time that is recorded for its tenant',
    )
    pass.expect(!pass.mayHaveLost(headKey), 'The delayed message counters are lost')
    const lastNumber = stored === undefined ? (pass.scope.nowMs + 1) * 1024 : head.lastNumber
    pass.set(headKey, encodeHead({ ...found, lastNumber }))
  }
  return { visit, finish: () => pass.check(headKey, checkHead) }
}

function isBound(bound: Uint8Array | null | undefined, id: Uint8Array | null | undefined): boolean {
  return !id || (!!bound && compareBytes(bound, id) <= 0)
}

export function nameDelayed(key: Uint8Array): string {
  const { tenant, part, suffix } = parseKey(key)
  const record = part === PART.message ? `delayed message ${formatId(suffix)}` : 'state of the delayed messages'
  return `${record} of tenant ${JSON.stringify(tenant)}`
}
