/** Counts what each session or queue has lost, and replaces the lost records without which the rest cannot be exported. */
import { named } from '../../admin/backup/format/index.ts'
import { parseConnectorInbox } from '../../base/connector-inbox.ts'
import { CONNECTORS_SECTION, recordKey } from '../../connectors/manager/records.ts'
import type { Row } from '../../kv/engine/salvage/scratch.ts'
import type { KeySpaceSalvage, SalvageContext } from '../../services/salvage.ts'
import { InboxExporter } from '../export.ts'
import { inboxCoprocessor } from '../store/coprocessor.ts'
import { decodeEntry } from '../store/queue-entry-codec.ts'
import {
  decodeQueueState,
  decodeSession,
  decodeSubscription,
  encodeQueueState,
  encodeSession,
  NEVER_SECONDS,
  NO_CONNECTION,
  newQueueState,
  type QueueLimits,
  type QueueState,
  type Session,
} from '../store/records.ts'
import {
  isConnectorStart,
  isEntryKey,
  isGroupStart,
  KIND_GROUP,
  KIND_PARTS,
  KIND_QUEUE_STATE,
  KIND_SESSION,
  ownerNameOf,
  PART_FILTER,
  parseStart,
  sequenceOf,
  startOf,
  withKind,
} from '../store/schema.ts'

/** Exported as no limits, for which a restore uses those of the tenant. */
const UNKNOWN_LIMITS: QueueLimits = { messagesMax: -1, bytesMax: -1, dropNewest: false, queueQos0: false }
/** The length of KIND_PARTS and an incarnation in a key. */
const PARTS_BYTES = 9

/** What was found of one inbox. The counts are those of its latest incarnation. */
interface Found {
  start: Buffer
  session: Session | null
  queue: QueueState | null
  hasGroup: boolean
  incarnation: number
  filters: number
  entries: number
  /** The entries after the tail of the queue state, which is then outdated. */
  later: number
  tail: number
}

export const INBOX_SALVAGE: KeySpaceSalvage = {
  label: 'sessions and queued messages',
  coprocessor: inboxCoprocessor,
  recognizes(key, value) {
    const start = startOf(key)
    if (start === null) return false
    const rest = key.subarray(start.length)
    if (rest.length === 1) return rest[0] === KIND_QUEUE_STATE && decodeQueueState(value).head > 0
    if (isEntryKey(key, start)) return rest.length === PARTS_BYTES + 9 && decodeEntry(1, 0, false, value).qos <= 2
    return rest[0] === KIND_PARTS && rest[PARTS_BYTES] === PART_FILTER && decodeSubscription('', value).options.qos <= 2
  },
  async open(context) {
    let found: Found | null = null
    for await (const row of context.scratch.rows('inbox')) {
      const start = startOf(row.key)
      if (start === null) continue
      if (found === null || !found.start.equals(start)) {
        if (found !== null) mend(found, context)
        found = { start, session: null, queue: null, hasGroup: false, ...countsOf(-1) }
      }
      add(found, row)
    }
    if (found !== null) mend(found, context)
    return { inbox: new InboxExporter(context.ranges) }
  },
  onExport: (record) =>
    'limits' in record && record.limits?.messagesMax === UNKNOWN_LIMITS.messagesMax
      ? { ...record, limits: null }
      : record,
}

function countsOf(incarnation: number): Omit<Found, 'start' | 'session' | 'queue' | 'hasGroup'> {
  return { incarnation, filters: 0, entries: 0, later: 0, tail: 0 }
}

function add(found: Found, { key, value }: Row): void {
  const rest = key.subarray(found.start.length)
  if (rest.length === 1) {
    if (rest[0] === KIND_SESSION) found.session = decodeSession(value)
    if (rest[0] === KIND_QUEUE_STATE) found.queue = decodeQueueState(value)
    found.hasGroup ||= rest[0] === KIND_GROUP
    found.incarnation = Math.max(found.session?.incarnation ?? -1, found.queue?.incarnation ?? -1)
  }
  if (rest[0] !== KIND_PARTS || rest.length <= PARTS_BYTES) return
  const incarnation = sequenceOf(rest.subarray(0, PARTS_BYTES))
  if (incarnation < found.incarnation) return
  if (incarnation > found.incarnation) Object.assign(found, countsOf(incarnation))
  if (rest[PARTS_BYTES] === PART_FILTER) found.filters++
  const queue = found.queue?.incarnation === incarnation ? found.queue : null
  if (!isEntryKey(key, found.start) || sequenceOf(key) < (queue?.head ?? 0)) return
  found.tail = sequenceOf(key)
  if (found.tail > (queue?.tail ?? 0)) found.later++
  else found.entries++
}

function mend(found: Found, { scratch, report, meta }: SalvageContext): void {
  const { start, incarnation, filters, entries, later } = found
  if (incarnation < 0) return
  const { tenant, inbox } = parseStart(start)
  const isClient = !isGroupStart(start) && !isConnectorStart(start)
  const name = named(isClient ? 'session' : 'queue', ownerNameOf(inbox), tenant)
  const compare = (noun: string, counted: number, stored: number): void => {
    if (stored < counted) report('missing', `${counted - stored} of the ${counted} ${noun} of ${name}`)
    if (stored > counted) report('uncertain', `${name} has ${stored} ${noun}, but should have ${counted}`)
  }
  const messages = entries + later
  const session = found.session?.incarnation === incarnation ? found.session : null
  const queue = found.queue?.incarnation === incarnation ? found.queue : null
  if (
    isConnectorStart(start) &&
    messages > 0 &&
    !meta.setting(CONNECTORS_SECTION, recordKey(tenant, parseConnectorInbox(inbox).name))
  ) {
    report('missing', `the ${messages} messages in ${name}, whose connector is lost or was just deleted`)
    return
  }
  const isSessionLost = isClient && session === null
  if (isSessionLost) {
    report(
      'rebuilt',
      `${name}, with the ${filters} subscriptions that were found, no user, no expiry and the tenant's limits`,
    )
    scratch.put('inbox', withKind(start, KIND_SESSION), encodeSession({ ...UNKNOWN_SESSION, incarnation, filters }))
  } else if (isClient && session!.filters !== filters) {
    compare('subscriptions', session!.filters, filters)
    scratch.put('inbox', withKind(start, KIND_SESSION), encodeSession({ ...session!, filters }))
  }
  if (queue !== null) compare('queued messages', queue.messages, entries)
  const isStateLost = queue === null || later > 0 || (isGroupStart(start) && !found.hasGroup)
  if (isStateLost) report('rebuilt', `the delivery state of ${name}, with the ${messages} messages that were found`)
  if (!isStateLost && !isSessionLost) return
  const state = { ...(queue ?? newQueueState(incarnation, UNKNOWN_LIMITS)), messages, tail: found.tail }
  if (isSessionLost) state.limits = UNKNOWN_LIMITS
  if (isStateLost) state.window = state.sentUpTo = 0
  scratch.put('inbox', withKind(start, KIND_QUEUE_STATE), encodeQueueState(state))
}

const UNKNOWN_SESSION: Session = {
  incarnation: 0,
  connection: NO_CONNECTION,
  attached: true,
  attachment: 0,
  resumed: false,
  node: '',
  nodeIncarnation: 0,
  user: '',
  address: '',
  protocol: 5,
  expirySeconds: NEVER_SECONDS,
  detachedAtMs: 0,
  filters: 0,
  filtersMax: 0,
}
