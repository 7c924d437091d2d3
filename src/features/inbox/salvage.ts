import { CONNECTORS_SECTION, recordKey } from '../../connectors/manager/records.ts'
import { parseConnectorInbox } from '../../domain/connector-inbox.ts'
import { InboxExporter } from '../../inbox/backup/export.ts'
import { entriesAt } from '../../inbox/queue/store/entry-pack.ts'
import { decodeEntry } from '../../inbox/queue/store/queue-entry-codec.ts'
import { decodeQueueState } from '../../inbox/queue/store/queue-record.ts'
import { UNKNOWN_LIMITS } from '../../inbox/reconcile/session.ts'
import { NEVER_SECONDS } from '../../inbox/sessions/store/session-record.ts'
import { decodeSubscription } from '../../inbox/sessions/store/subscription-record.ts'
import { inboxCoprocessor } from '../../inbox/store/coprocessor.ts'
import { scanInboxes } from '../../inbox/store/scan.ts'
import {
  isConnectorStart,
  isEntryKey,
  isSessionStart,
  KIND_PARTS,
  KIND_QUEUE_STATE,
  ownerNameOf,
  PART_FILTER,
  parseStart,
  startOf,
  withKind,
} from '../../inbox/store/schema.ts'
import { named } from '../backup/format/index.ts'
import type { KeySpaceSalvage } from '../salvage.ts'

/** The length of KIND_PARTS and an incarnation in a key. */
const PARTS_BYTES = 9

export const INBOX_SALVAGE: KeySpaceSalvage = {
  label: 'sessions and queued messages',
  coprocessor: inboxCoprocessor,
  recognizes(key, value) {
    const start = startOf(key)
    if (start === null) return false
    const rest = key.subarray(start.length)
    if (rest.length === 1) return rest[0] === KIND_QUEUE_STATE && decodeQueueState(value).head > 0
    if (isEntryKey(key, start)) {
      if (rest.length !== PARTS_BYTES + 9) return false
      return entriesAt({ key, value }).every((entry) => decodeEntry(1, 0, false, entry.value).qos <= 2)
    }
    return rest[0] === KIND_PARTS && rest[PARTS_BYTES] === PART_FILTER && decodeSubscription('', value).options.qos <= 2
  },
  async open({ reader, meta, ranges, reconcile, report }) {
    await reconcile((key) => labelOf(startOf(key)!))
    scanInboxes(reader, {}, (start) => {
      const queue = isConnectorStart(start) ? reader.get(withKind(start, KIND_QUEUE_STATE)) : undefined
      const messages = queue === undefined ? 0 : decodeQueueState(queue).messages
      if (messages === 0) return true
      const { tenant, inbox } = parseStart(start)
      if (!meta.setting(CONNECTORS_SECTION, recordKey(tenant, parseConnectorInbox(inbox).name))) {
        report('missing', `the ${messages} messages in ${labelOf(start)}, whose connector is lost or was just deleted`)
      }
      return true
    })
    return { inbox: new InboxExporter(ranges) }
  },
  onExport(record) {
    if (!('limits' in record) || record.limits?.messagesMax !== UNKNOWN_LIMITS.messagesMax) return record
    // The expiry of a rebuilt session, which its tenant may shorten, counts from the restore.
    const isRebuilt = record.type === 'session' && record.expirySeconds === NEVER_SECONDS
    return { ...record, limits: null, ...(isRebuilt && { disconnectedAtMs: null }) }
  },
}

function labelOf(start: Buffer): string {
  const { tenant, inbox } = parseStart(start)
  return named(isSessionStart(start) ? 'session' : 'queue', ownerNameOf(inbox), tenant)
}
