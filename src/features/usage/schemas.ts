import { field, list, object, orNull, TEXT } from '../../api/schema.ts'

export const SPAN = {
  from: field('string', 'The first UTC day, such as 2027-01-01. Default: 30 days before `to`.'),
  to: field('string', 'The last UTC day, which is included. Default: today.'),
}
export const OF_ALL = { ...SPAN, tenant: field('string', 'Only the current and the deleted tenants of this name.') }
export const ROW = object({
  tenant: TEXT,
  day: field('string', 'The UTC day, such as 2027-01-31.'),
  messagesIn: field('integer', 'Messages that the broker received.'),
  bytesIn: field('integer', 'Their size as PUBLISH packets.'),
  messagesOut: field('integer', 'Messages that the broker sent, one for each receiver.'),
  bytesOut: field('integer', 'Their size as PUBLISH packets.'),
  connectedSeconds: field('integer', 'The sum of the durations of all MQTT connections.'),
  storedBytes: field('integer', 'Bytes of stored messages at the end of the day, or now, before replication.'),
  storedByteHours: field('integer', 'Stored bytes multiplied by the hours for which they were stored.'),
  deletedAtMs: orNull('integer', 'When the tenant was deleted, in milliseconds since 1970. Null for a current tenant.'),
})
export const ROWS = object({
  days: list(ROW),
  next: orNull('string', 'Pass as `after` to continue. null on the last page.'),
  from: field('string', 'The first day that was selected.'),
  to: field('string', 'The last day that was selected.'),
})
