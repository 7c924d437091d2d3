import { hlcToMs } from '../../base/time/hlc.ts'
import type { Reader } from '../../kv/range/coprocessor.ts'
import { pauseEndOf } from '../dead-letters/store/dead-letter-pause.ts'
import { type Division, qos0AtMsOf, readGroup, type SharedGroupRecord } from '../groups/store/group-record.ts'
import { childrenOf, partitionIn } from '../partitions/store/partitions.ts'
import { storedEntries } from '../queue/store/entry-pack.ts'
import { decodeEntry } from '../queue/store/queue-entry-codec.ts'
import { QUEUE_RECORD, type QueueState } from '../queue/store/queue-record.ts'
import { refusesMessages } from '../queue/store/refusal.ts'
import { SESSION_RECORD, type Session } from '../sessions/store/session-record.ts'
import { readRecord } from '../store/records.ts'
import {
  isTransientMember,
  keyOf,
  ownerNameOf,
  PART_ENTRY,
  parseStart,
  partStart,
  transientClientOf,
} from '../store/schema.ts'
import { type BacklogIndex, kindOf } from './backlog-index.ts'
import { isExpiring, offlinePeriodOf } from './offline-sessions.ts'
import { fillOf, type OfflinePeriod, TrackedQueue } from './tracked-queue.ts'
import { isRecentLoss, type QueueMember, type QueueReport, STUCK_SECONDS } from './types.ts'

/** Reads the current state of a queue, or returns null if it does not exist. It corrects what a scan put in the index. */
export function readReport(index: BacklogIndex, name: string, reader: Reader, nowMs: number): QueueReport | null {
  const key = keyOf(name)
  const state = readRecord(reader, key, QUEUE_RECORD)
  const known = index.get(name)
  if (state?.incarnation !== known?.state.incarnation) index.delete(name)
  if (state === null) return null
  const tracked = index.get(name) ?? new TrackedQueue(name, state)
  if (!tracked.isLive) tracked.state = state
  const group = readGroup(reader, key)
  const isGroup = group !== null
  const kind = kindOf(name)
  const session = kind === 'session' ? readRecord(reader, key, SESSION_RECORD) : null
  const members = isGroup ? groupMembers(group) : session === null ? [] : [sessionMember(key, session)]
  tracked.offline = offlinePeriodOf(session)
  const consumers = members.filter(({ node }) => node !== null).length
  const age = oldestAgeSeconds(tracked, state, reader, nowMs)
  // A declared timeout states how long a job may take.
  const stuckSeconds = Math.max(STUCK_SECONDS, consumers === 0 ? 0 : (group?.declared?.ackTimeoutSeconds ?? 0))
  // Without a recorded change, only the age shows how long messages have waited. Outside the index, consumers may be
  // acknowledging unseen.
  const hasWaited = tracked.isLive || (age >= stuckSeconds && (tracked === known || consumers === 0))
  const pausedUntilMs = group && pauseEndOf(group, nowMs)
  const atCeiling = index.isAtCeiling({ name, state })
  return {
    name: ownerNameOf(parseStart(key).inbox),
    kind,
    incarnation: state.incarnation,
    appended: state.tail,
    messages: state.messages,
    messagesMax: state.limits.messagesMax,
    bytes: state.bytes,
    bytesMax: state.limits.bytesMax,
    fill: fillOf(state),
    oldestAgeSeconds: age,
    firstSequence: state.messages === 0 ? state.tail + 1 : tracked.firstSequence,
    ...tracked.rates(nowMs),
    dropped: state.dropped,
    stuck: hasWaited && tracked.lacksProgress(kind, nowMs, stuckSeconds),
    refusing: atCeiling || refusesMessages(state, null, nowMs),
    atCeiling,
    deadLetters: state.deadLetters ?? 0,
    deadLetterBytes: state.deadLetterBytes ?? 0,
    usesQos0: isRecentLoss(qos0AtMsOf(group), nowMs),
    overflowed: tracked.hasOverflowed(nowMs),
    growing: tracked.isGrowing(kind, nowMs),
    expiring: isExpiring(tracked, nowMs),
    ...(tracked.offline && describeOffline(tracked.offline, nowMs)),
    ...(group && { sentAtQos0: group.extension?.sentAtQos0 ?? 0 }),
    ...(group?.declared && { ackTimeoutSeconds: group.declared.ackTimeoutSeconds }),
    ...(pausedUntilMs && { pausedUntilMs }),
    ...(state.hasJobRules && { hasJobRules: true }),
    ...(state.hasJobRules && state.limits.refuses && { refuses: true }),
    consumers,
    unacknowledged: isGroup ? members.reduce((sum, member) => sum + member.unacknowledged!, 0) : null,
    members,
    ...(group?.division && { division: describeDivision(partitionIn(name), group.division) }),
  }
}

function describeOffline(
  { sinceMs, endMs }: OfflinePeriod,
  nowMs: number,
): Pick<QueueReport, 'offlineSeconds' | 'expiresInSeconds'> {
  const seconds = (ms: number): number => Math.max(0, Math.round(ms / 1_000))
  return {
    offlineSeconds: seconds(nowMs - sinceMs),
    ...(Number.isFinite(endMs) && { expiresInSeconds: seconds(endMs - nowMs) }),
  }
}

function describeDivision(partition: number, division: Division): NonNullable<QueueReport['division']> {
  const { plannedDepth, share, messagesMax, bytesMax } = division
  return { partition, children: childrenOf(partition, plannedDepth), share, messagesMax, bytesMax }
}

/** Returns the time since the queue's first message was published, or 0 if it has none. */
export function oldestAgeSeconds(tracked: TrackedQueue, state: QueueState, reader: Reader, nowMs: number): number {
  if (state.messages === 0) return 0
  tracked.oldestTimestamp ??= readOldest(tracked, state, reader)
  return tracked.oldestTimestamp === null
    ? 0
    : Math.max(0, Math.round(nowMs - hlcToMs(tracked.oldestTimestamp))) / 1_000
}

function readOldest(tracked: TrackedQueue, { incarnation, head }: QueueState, reader: Reader): number | null {
  const prefix = partStart(keyOf(tracked.name), incarnation, PART_ENTRY)
  let isFirst = true
  for (const { sequence, value } of storedEntries(reader, prefix, Math.max(head, tracked.firstSequence))) {
    if (isFirst) tracked.firstSequence = sequence
    isFirst = false
    const { message } = decodeEntry(0, 0, false, value)
    if (message !== null) return message.timestamp
  }
  return null
}

function sessionMember(key: Uint8Array, { attached, node, expirySeconds, resumed }: Session): QueueMember {
  const persistent = expirySeconds > 0 || resumed
  return { client: parseStart(key).inbox, persistent, node: attached ? node : null, unacknowledged: null }
}

function groupMembers({ members }: SharedGroupRecord): QueueMember[] {
  return members.flatMap((member) => {
    const connection = member.silentConnection ?? member.connection
    const persistent = !isTransientMember(member)
    // Before 0.6.0, the client id of a silent clean member was not stored.
    if (connection === '' && !persistent) return []
    return {
      client: persistent ? member.inbox : transientClientOf(connection),
      persistent,
      node: connection === '' ? null : member.node,
      unacknowledged: member.assigned,
    }
  })
}
