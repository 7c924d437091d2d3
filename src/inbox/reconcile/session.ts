import type { Pass } from '../../kv/range/reconcile.ts'
import { readNodes } from '../fencing/store/fencing.ts'
import type { QueueLimits, QueueState } from '../queue/store/queue-record.ts'
import { NEVER_SECONDS, type Session, sessionEndMs } from '../sessions/store/session-record.ts'
import { isConnectorStart, isDeadLetterStart, isGroupStart } from '../store/schema.ts'
import type { Inbox } from './records.ts'
import { checkRoutes } from './routes.ts'

/** A salvage exports these as no limits, for which a restore uses those of the tenant. */
export const UNKNOWN_LIMITS: QueueLimits = { messagesMax: -1, bytesMax: -1, dropNewest: false, queueQos0: false }
/** The user and connection of a rebuilt session. No login has a control character, so every user is foreign to it. */
const UNKNOWN = '\u007funknown'
const PRESENCE_RETENTION_SECONDS = 86_400

/** Makes the records of a client or connector agree with its queue. Without a queue, the session is gone. */
export function reconcileClient(inbox: Inbox): void {
  const { pass } = inbox
  let session: Session | null = null
  if (!isGroupStart(inbox.start) && !isDeadLetterStart(inbox.start))
    pass.check(inbox.keyOf('session'), () => (session = reconcileSession(inbox)))
  pass.check(inbox.keyOf('numbers'), () => reconcileNumbers(inbox, session))
  pass.check(inbox.keyOf('connector'), () => reconcileConnector(inbox, session))
  pass.check(inbox.keyOf('presence'), () => reconcilePresence(inbox, session))
}

export function reportCount({ report }: Pass, key: Uint8Array, noun: string, counted: number, found: number): void {
  if (found < counted)
    report.loss?.('missing', key, (owner) => `${counted - found} of the ${counted} ${noun} of ${owner}`)
  if (found > counted)
    report.loss?.('uncertain', key, (owner) => `${owner} has ${found} ${noun}, but should have ${counted}`)
}

function reconcileSession(inbox: Inbox): Session | null {
  const { pass, records, queue } = inbox
  const { session: stored, will } = records
  const key = inbox.keyOf('session')
  pass.expect(records.group === null, 'A persistent session has a record that only a shared subscription may have')
  pass.expect(
    (stored === null) === (records.queue === null),
    'A persistent session has only one of its two records: the session record and the queue state',
  )
  pass.expect(will === null || stored !== null, 'A will is stored without a session')
  if (queue === null) {
    inbox.correct('will', null)
    return null
  }
  pass.expect(stored !== null, 'A queue is stored without a session')
  const isLost = stored?.incarnation !== queue.incarnation
  pass.expect(
    !isLost && records.queue?.incarnation === queue.incarnation,
    'The session record and its queue state belong to different incarnations of the session',
  )
  const session = isLost ? rebuildSession(inbox, queue) : stored
  const { attached } = session
  const filters = inbox.parts.subscriptions.length
  pass.expect(
    attached === queue.attached,
    'The session record and its queue state disagree on whether a client is connected',
  )
  pass.expect(session.filters === filters, `The session counts ${session.filters} filters, but ${filters} are stored`)
  inbox.expectTimer('expiry', sessionEndMs(session))
  const isWillValid = will === null || will.dueMs > 0 !== attached
  if (!pass.expect(isWillValid, 'A will must have a due time if and only if its session is detached'))
    inbox.correct('will', null)
  else if (will?.dueMs) inbox.expectTimer('will', will.dueMs)
  if (!pass.isViolated) {
    checkRoutes(inbox, session.incarnation)
    return session
  }
  inbox.correct('session', { ...session, filters })
  const limits = isLost && pass.scope.mode === 'salvage' ? UNKNOWN_LIMITS : queue.limits
  inbox.correct('queue', { ...queue, attached, limits })
  if (isConnectorStart(inbox.start)) return session
  const rest = `with the ${filters} subscriptions that were found, no user, no expiry and the tenant's limits`
  if (isLost) pass.report.loss?.('rebuilt', key, (owner) => `${owner}, ${rest}`)
  else reportCount(pass, key, 'subscriptions', session.filters, filters)
  return session
}

/** A connected client stays attached under an unknown connection, so its next acknowledgement makes it reconnect. */
function rebuildSession({ pass, range, start, records }: Inbox, { incarnation, attached }: QueueState): Session {
  const { mode, reader, nowMs } = pass.scope
  const { presence } = records
  const holder = readNodes(reader, range.start).find(({ record }) => record.present > 0)
  return {
    incarnation,
    connection: UNKNOWN,
    attached,
    // Shared subscriptions reject a member whose count of attachments has gone down.
    attachment: Math.floor(nowMs / 1_000),
    resumed: true,
    node: holder?.node ?? '',
    nodeIncarnation: holder?.record.present ?? 0,
    user: isConnectorStart(start) || mode === 'salvage' ? '' : (presence?.user ?? UNKNOWN),
    address: '',
    protocol: 5,
    expirySeconds: NEVER_SECONDS,
    detachedAtMs: attached ? 0 : nowMs,
    filters: 0,
    filtersMax: 0,
    hasPresence: attached && presence?.reason === null,
  }
}

function reconcileNumbers(inbox: Inbox, session: Session | null): void {
  const { pass } = inbox
  const { numbers } = inbox.records
  const firing = inbox.firing.map(({ number }) => number)
  const isNeeded = session !== null || firing.length > 0
  pass.expect(
    String(numbers?.firing ?? []) === String(firing),
    "A session's pending wills do not match the deduplication numbers stored for them",
  )
  for (const { dueMs, number } of inbox.firing) inbox.expectTimer('firing', dueMs, number)
  // Receivers drop a publish number that they have seen, so the numbers must continue above the lost ones.
  const { next, received } = numbers ?? { next: (pass.scope.nowMs + 1) * 1_024, received: [] }
  const used = [...firing, ...received.map(({ number }) => number)].reduce((a, b) => Math.max(a, b), -1)
  pass.expect(used < next, 'A session uses a deduplication number that it has not assigned yet')
  pass.expect(
    !pass.mayHaveLost(inbox.keyOf(isNeeded ? 'numbers' : 'session')),
    "A session's deduplication numbers are lost, or have outlived it",
  )
  inbox.correct('numbers', isNeeded ? { next: Math.max(next, used + 1), received, firing } : null)
}

function reconcileConnector(inbox: Inbox, session: Session | null): void {
  const { pass, start } = inbox
  const { connector } = inbox.records
  if (!isConnectorStart(start))
    return void pass.expect(connector === null, 'A session has a record that only a connector may have')
  const isLive = connector !== null && !connector.retired
  pass.expect(
    isLive === (session !== null),
    "A connector's queue and its connector record disagree on whether it exists",
  )
  const unconfigured = { version: 0, dropped: 0, refusingUntilMs: 0, retired: false }
  if (session !== null && connector === null) inbox.correct('connector', unconfigured)
}

function reconcilePresence(inbox: Inbox, session: Session | null): void {
  const { pass } = inbox
  const { presence } = inbox.records
  const isOnline = session?.hasPresence === true && session.attached
  const reason = 'The session record and its presence state disagree on whether the client is online'
  if (pass.expect((presence?.reason === null) === isOnline, reason)) {
    if (presence?.dueMs) inbox.expectTimer('presence', presence.dueMs)
    return
  }
  const { nowMs } = pass.scope
  const online = { version: (nowMs + 1) * 1_024, timeMs: nowMs, reason: null, isPublished: true, dueMs: 0 }
  const record = isOnline ? { ...online, user: session.user, retentionSeconds: PRESENCE_RETENTION_SECONDS } : null
  inbox.correct('presence', record)
}
