/** Presents the partitions of a group's queue as one queue. */
import type { BacklogResult, QueueMember, QueueReport, WholeQueue } from '../backlog/types.ts'
import type { InboxRanges } from '../feed/types.ts'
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
  if (division === undefined) return { ...merged, partitions }
  const members = new Map<string, QueueMember>(merged.members.map((member) => [member.client, { ...member }]))
  for (const other of others) {
    for (const field of SUMMED) merged[field] = Math.round(10 * (merged[field]! + other[field]!)) / 10
    merged.oldestAgeSeconds = Math.max(merged.oldestAgeSeconds, other.oldestAgeSeconds)
    for (const { client, unacknowledged } of other.members) {
      const member = members.get(client)
      if (member !== undefined) member.unacknowledged! += unacknowledged!
    }
  }
  const { messagesMax, bytesMax } = division
  return {
    ...merged,
    messagesMax,
    bytesMax,
    fill: Math.max(merged.messages / messagesMax, merged.bytes / bytesMax),
    members: [...members.values()].sort((a, b) => b.unacknowledged! - a.unacknowledged!),
    partitions,
  }
}
