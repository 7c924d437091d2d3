/** Presents the partitions of a group's queue as one queue. */
import {
  type BacklogResult,
  liveFirst,
  type QueueMember,
  type QueueProblems,
  type QueueReport,
  type WholeQueue,
} from '../backlog/types.ts'
import { limitedBytes, limitedMessages } from '../queue/store/queue-record.ts'
import type { InboxRanges } from '../ranges.ts'
import { throughPartitions } from './tree.ts'

const SUMMED = [
  'appended',
  'messages',
  'bytes',
  'dropped',
  'unacknowledged',
  'inPerSecond',
  'outPerSecond',
  'droppedPerSecond',
] as const

/** Returns the reports of a queue's partitions, with the root's first, or none if the queue does not exist. */
export async function readPartitions(ranges: Pick<InboxRanges, 'query'>, root: Uint8Array): Promise<QueueReport[]> {
  const results = await throughPartitions(root, async (key) => {
    const [report] = ((await ranges.query(key, { type: 'report', key })) as BacklogResult).queues
    return { report, children: report?.division?.children }
  })
  return results.flatMap(({ result }) => result.report ?? [])
}

export function wholeQueue(partitions: QueueReport[]): WholeQueue {
  const [root, ...others] = partitions
  const { division, ...merged } = root!
  if (division === undefined) return { ...merged, ...problemsOf(partitions), partitions }
  const members = new Map<string, QueueMember>(merged.members.map((member) => [member.client, { ...member }]))
  for (const other of others) {
    for (const field of SUMMED) merged[field] = Math.round(10 * (merged[field]! + other[field]!)) / 10
    merged.oldestAgeSeconds = Math.max(merged.oldestAgeSeconds, other.oldestAgeSeconds)
    merged.sentAtQos0 = (merged.sentAtQos0 ?? 0) + (other.sentAtQos0 ?? 0)
    merged.deadLetterBytes = (merged.deadLetterBytes ?? 0) + (other.deadLetterBytes ?? 0)
    for (const { client, unacknowledged } of other.members) {
      const member = members.get(client)
      if (member !== undefined) member.unacknowledged! += unacknowledged!
    }
  }
  const { messagesMax, bytesMax } = division
  const problems = problemsOf(partitions)
  return {
    ...merged,
    ...problems,
    messagesMax,
    bytesMax,
    fill: usedShare({ ...merged, ...problems, messagesMax, bytesMax }, division),
    members: [...members.values()].sort(liveFirst),
    partitions,
  }
}

/** Returns the share of a whole group's limits that one of its reports uses. */
export function usedShare(report: QueueReport, whole: Pick<QueueReport, 'messagesMax' | 'bytesMax'>): number {
  const queue = { limits: report, ...report }
  return Math.max(limitedMessages(queue) / whole.messagesMax, limitedBytes(queue) / whole.bytesMax)
}

/** A new partition waits for its parent's older messages, so a queue is stuck only if no partition is being consumed. */
function problemsOf(partitions: readonly QueueReport[]): QueueProblems {
  const waiting = partitions.filter(({ messages }) => messages > 0)
  return {
    stuck: waiting.length > 0 && waiting.every(({ stuck }) => stuck),
    usesQos0: partitions.some(({ usesQos0 }) => usesQos0),
    refusing: partitions.some(({ refusing }) => refusing),
    atCeiling: partitions.some(({ atCeiling }) => atCeiling),
    overflowed: partitions.some(({ overflowed }) => overflowed),
    growing: partitions.some(({ growing }) => growing),
    expiring: partitions.some(({ expiring }) => expiring),
    deadLetters: partitions.reduce((sum, { deadLetters = 0 }) => sum + deadLetters, 0),
  }
}
