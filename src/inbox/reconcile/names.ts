import {
  isEntryKey,
  KIND_EVICTED,
  KIND_FIRING,
  KIND_GROUP,
  KIND_INDEX,
  KIND_NUMBERS,
  KIND_PARTS,
  KIND_PRESENCE,
  KIND_SESSION,
  KIND_WILL,
  ownerNameOf,
  PART_FILTER,
  parseStart,
  partStart,
  sequenceOf,
  startOf,
  textOf,
} from '../store/schema.ts'

const KINDS: Record<number, string> = {
  [KIND_SESSION]: 'session',
  [KIND_WILL]: 'will',
  [KIND_FIRING]: 'will',
  [KIND_NUMBERS]: 'QoS 2 state',
  [KIND_GROUP]: 'member list',
  [KIND_EVICTED]: 'evicted member',
  [KIND_PRESENCE]: 'presence state',
}

export function nameInboxRecord(key: Uint8Array): string {
  const start = startOf(key)
  if (start === null || key[start.length] === KIND_INDEX) return 'index of the sessions'
  const { tenant, inbox } = parseStart(start)
  return `${kindOf(key, start)} of client ${JSON.stringify(ownerNameOf(inbox))} of tenant ${JSON.stringify(tenant)}`
}

function kindOf(key: Uint8Array, start: Buffer): string {
  const prefix = partStart(start, 0, PART_FILTER)
  // The bound of a span may be shorter or longer than a key.
  if (isEntryKey(key, start)) return `queued message ${sequenceOf(Buffer.concat([key], prefix.length + 8))}`
  const isFilter = key[start.length] === KIND_PARTS && key[prefix.length - 1] === PART_FILTER
  return isFilter ? `subscription ${JSON.stringify(textOf(key, prefix))}` : (KINDS[key[start.length]!] ?? 'queue state')
}
