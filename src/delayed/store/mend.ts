import { type Mend, under } from '../../kv/mend/mend.ts'
import {
  CIVIL_DUE,
  decodeBatch,
  decodeHead,
  dueMsOf,
  encodeHead,
  formatId,
  type Head,
  PART,
  parseKey,
  partKey,
} from './schema.ts'

/** Rebuilds the head of each tenant that has lost records, and releases a batch that has lost a message. */
export function mendDelayed(mend: Mend): void {
  for (const tenant of mend.owners('delayed', (key) => parseKey(key).tenant)) {
    const lastNumber =
      mend.read('delayed', partKey(tenant, PART.head), decodeHead)?.lastNumber ?? (mend.nowMs + 1) * 1024
    const head: Head = { messages: 0, bytes: 0, lastNumber, from: null }
    for (const { key, value } of mend.rows('delayed', under(partKey(tenant, PART.message)))) {
      const { suffix: id } = parseKey(key)
      head.messages++
      head.bytes += value.length
      head.from ??= id
      if (dueMsOf(id) >= CIVIL_DUE) head.civilFrom ??= id
    }
    const batch = mend.read('delayed', partKey(tenant, PART.batch), decodeBatch)
    // The positions in a batch are publish numbers, so its other messages must be claimed again.
    if (batch?.ids.some((id) => !mend.reader('delayed').get(partKey(tenant, PART.message, id)))) {
      mend.set('delayed', partKey(tenant, PART.batch), null)
    }
    mend.set('delayed', partKey(tenant, PART.head), encodeHead(head))
  }
}

export function nameDelayed(key: Uint8Array): string {
  const { tenant, part, suffix } = parseKey(key)
  const record = part === PART.message ? `delayed message ${formatId(suffix)}` : 'state of the delayed messages'
  return `${record} of tenant ${JSON.stringify(tenant)}`
}
