import { formatEventTime } from '../../base/time/civil-time.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { NodeNames } from '../../cluster/node-names.ts'
import { hasLimit, limitOrNull } from '../../domain/queue-limits.ts'
import type { QueueProblems, QueueReport, WholeQueue } from '../../inbox/index.ts'
import type { LocalGroup } from '../../rpc/generated/topics.ts'

/** What only a stored queue has. */
const NOT_STORED = {
  messagesMax: null,
  bytes: null,
  bytesMax: null,
  fill: null,
  oldestAgeSeconds: null,
  inPerSecond: null,
  outPerSecond: null,
  droppedPerSecond: null,
  dropped: null,
  partitions: null,
  sentAtQos0: null,
  ackTimeoutSeconds: null,
  deadLetterBytes: null,
  offlineSeconds: null,
  expiresInSeconds: null,
}

export interface QueueView
  extends Pick<QueueReport, 'name' | 'kind' | 'messages' | 'consumers' | 'unacknowledged'>,
    QueueProblems,
    Record<keyof typeof NOT_STORED, number | null> {
  stored: boolean
  pausedUntil: string | null
}

export interface QueueDetails extends QueueView, Pick<QueueReport, 'members'> {}

export function storedView(report: WholeQueue, names: Pick<NodeNames, 'of'>, clock: Clock): QueueDetails {
  const {
    incarnation: _incarnation,
    appended: _appended,
    firstSequence: _first,
    hasJobRules: _rules,
    refuses: _refuses,
    pausedUntilMs,
    members,
    ...shown
  } = report
  return {
    ...shown,
    stored: true,
    messagesMax: limitOrNull(report.messagesMax),
    bytesMax: limitOrNull(report.bytesMax),
    fill: hasLimit(report) ? report.fill : null,
    sentAtQos0: report.sentAtQos0 ?? null,
    ackTimeoutSeconds: report.ackTimeoutSeconds ?? null,
    deadLetterBytes: report.deadLetterBytes ?? 0,
    offlineSeconds: report.offlineSeconds ?? null,
    expiresInSeconds: report.expiresInSeconds ?? null,
    pausedUntil: pausedUntilMs && report.messages > 0 ? formatEventTime(clock, pausedUntilMs) : null,
    partitions: report.partitions.length,
    members: members.map((each) => ({ ...each, node: each.node && names.of(each.node) })),
  }
}

export function problemViews(
  { queues, largest }: Record<'queues' | 'largest', readonly { tenant: string; queue: WholeQueue }[]>,
  names: Pick<NodeNames, 'of'>,
  clock: Clock,
): Record<'queues' | 'largest', (QueueView & { tenant: string })[]> {
  const viewOf = ({ tenant, queue }: (typeof queues)[number]): QueueView & { tenant: string } => {
    const { members: _, ...view } = storedView(queue, names, clock)
    return { tenant, ...view }
  }
  return { queues: queues.map(viewOf), largest: largest.map(viewOf) }
}

/** Merges the nodes' reports of groups without a stored queue, whose messages wait in their members' connections. */
export function unstoredViews(reports: readonly (LocalGroup & { node: string })[]): QueueDetails[] {
  const groups = new Map<string, QueueDetails>()
  for (const { subscription: name, node, members, clients, unacknowledged, heldMessages } of reports) {
    const group: QueueDetails = groups.get(name) ?? {
      name,
      kind: 'group',
      stored: false,
      messages: 0,
      consumers: 0,
      unacknowledged: 0,
      members: [],
      stuck: false,
      refusing: false,
      atCeiling: false,
      deadLetters: 0,
      usesQos0: false,
      overflowed: false,
      growing: false,
      expiring: false,
      pausedUntil: null,
      ...NOT_STORED,
    }
    groups.set(name, group)
    group.unacknowledged = group.messages += heldMessages
    group.consumers += members
    group.members.push(
      ...clients.map((client, i) => ({ client, persistent: false, node, unacknowledged: unacknowledged[i]! })),
    )
    group.members.sort((a, b) => b.unacknowledged! - a.unacknowledged!)
  }
  return [...groups.values()]
}
