import type { PresenceState } from '../../domain/presence.ts'
import type { PresenceChange } from '../contract.ts'
import type { InboxRanges } from '../ranges.ts'
import { keyOf, parseStart } from '../store/schema.ts'
import type { PresenceRecord } from './store/presence-record.ts'

export function presenceChange(ranges: InboxRanges, name: string, record: PresenceRecord): PresenceChange {
  const { tenant, inbox: clientId } = parseStart(keyOf(name))
  const { version, timeMs, user, reason, retentionSeconds } = record
  const state: PresenceState = { clientId, online: reason === null, version, timeMs, user }
  if (reason !== null) state.reason = reason
  const confirm = () => {
    const key = keyOf(name)
    // If this fails, the state is published again.
    ranges.mutateWith(key, { type: 'presence-published', key, version }, () => {})
  }
  return { name, tenant, state, retentionSeconds, confirm }
}
