import { within } from '../../kv/engine/bytes.ts'
import { type Mend, under } from '../../kv/mend/mend.ts'
import { readNodes } from '../store/fencing.ts'
import { decodePresenceRecord, encodePresenceRecord } from '../store/presence-record.ts'
import {
  decodeNumbers,
  decodeSession,
  decodeWill,
  encodeConnector,
  encodeNumbers,
  encodeSession,
  NEVER_SECONDS,
  type QueueState,
  type Session,
} from '../store/records.ts'
import {
  isConnectorStart,
  KIND_CONNECTOR,
  KIND_FIRING,
  KIND_NUMBERS,
  KIND_PRESENCE,
  KIND_SESSION,
  KIND_WILL,
  PART_FILTER,
  partStart,
  sequenceOf,
  withKind,
} from '../store/schema.ts'

/** The user and connection of a rebuilt session. No login has a control character, so every user is foreign to it. */
const UNKNOWN = '\u007funknown'
const PRESENCE_RETENTION_SECONDS = 86_400

/** Makes the records of a client or connector agree with its queue. If that is null, the session is gone. */
export function mendSession(mend: Mend, start: Buffer, queue: QueueState | null): void {
  const keyOf = (kind: number) => withKind(start, kind)
  const session =
    queue && (mend.read('inbox', keyOf(KIND_SESSION), decodeSession) ?? rebuildSession(mend, start, queue))
  const presence = mend.read('inbox', keyOf(KIND_PRESENCE), decodePresenceRecord)
  const will = mend.read('inbox', keyOf(KIND_WILL), decodeWill)
  if (will !== null && session?.attached !== (will.dueMs === 0)) mend.set('inbox', keyOf(KIND_WILL), null)
  if (presence?.reason === null && !session?.hasPresence) mend.set('inbox', keyOf(KIND_PRESENCE), null)

  // Receivers drop a publish number that they have seen, so the numbers must continue above the lost ones.
  const next = (mend.nowMs + 1) * 1_024
  const firing = Array.from(mend.rows('inbox', under(keyOf(KIND_FIRING))), ({ key }) => sequenceOf(key))
  mend.restore('inbox', keyOf(KIND_NUMBERS), encodeNumbers({ next, received: [], firing }))
  const numbers = mend.read('inbox', keyOf(KIND_NUMBERS), decodeNumbers)
  const needsNumbers = numbers !== null && (session !== null || firing.length > 0)
  mend.set('inbox', keyOf(KIND_NUMBERS), needsNumbers ? encodeNumbers({ ...numbers, firing }) : null)
  if (session === null) return

  session.filters = [...mend.rows('inbox', under(partStart(start, session.incarnation, PART_FILTER)))].length
  mend.set('inbox', keyOf(KIND_SESSION), encodeSession(session))
  if (session.hasPresence) {
    const online = { version: next, timeMs: mend.nowMs, user: session.user, reason: null, isPublished: true, dueMs: 0 }
    mend.restore(
      'inbox',
      keyOf(KIND_PRESENCE),
      encodePresenceRecord({ ...online, retentionSeconds: PRESENCE_RETENTION_SECONDS }),
    )
  }
  if (isConnectorStart(start)) {
    mend.restore(
      'inbox',
      keyOf(KIND_CONNECTOR),
      encodeConnector({ version: 0, dropped: 0, refusingUntilMs: 0, retired: false }),
    )
  }
}

/** A connected client stays attached under an unknown connection, so its next acknowledgement makes it reconnect. */
function rebuildSession(mend: Mend, start: Buffer, { incarnation, attached }: QueueState): Session {
  const presence = mend.read('inbox', withKind(start, KIND_PRESENCE), decodePresenceRecord)
  const range = mend.rangesOf('inbox').find((each) => within(start, each))
  const holder = readNodes(mend.reader('inbox'), range?.start).find(({ record }) => record.present > 0)
  return {
    incarnation,
    connection: UNKNOWN,
    attached,
    // Shared subscriptions reject a member whose count of attachments has gone down.
    attachment: Math.floor(mend.nowMs / 1_000),
    resumed: true,
    node: holder?.node ?? '',
    nodeIncarnation: holder?.record.present ?? 0,
    user: isConnectorStart(start) ? '' : (presence?.user ?? UNKNOWN),
    address: '',
    protocol: 5,
    expirySeconds: NEVER_SECONDS,
    detachedAtMs: attached ? 0 : mend.nowMs,
    filters: 0,
    filtersMax: 0,
    hasPresence: attached && presence?.reason === null,
  }
}
