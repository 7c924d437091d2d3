import type { InboxRanges } from '../ranges.ts'
import type { HasChildren } from '../store/command.ts'
import type { Command, Response } from '../store/tables.ts'
import { partitionStart } from './store/partitions.ts'

export interface PartitionResult<Result> {
  partition: number
  result: Result
}

/**
 * Sends a request to a queue, and to every partition that a response names as a child. Returns the results in the order
 * of the partitions, so the root's is first. An undivided queue costs one request.
 */
export async function throughPartitions<Result>(
  root: Uint8Array,
  request: (key: Uint8Array) => Promise<Result>,
  partition = 0,
): Promise<PartitionResult<Result>[]> {
  const result = await request(partitionStart(root, partition))
  const children = (result as HasChildren | null)?.children
  if (children === undefined) return [{ partition, result }]
  const below = await Promise.all(children.map((child) => throughPartitions(root, request, child)))
  return [{ partition, result }, ...below.flat()].sort((a, b) => a.partition - b.partition)
}

/** Proposes a command to every partition of a queue. Returns the root's response. */
export async function mutatePartitions(ranges: InboxRanges, command: Command): Promise<Response> {
  const [root] = await throughPartitions(command.key, (key) => ranges.mutate(key, { ...command, key }))
  return root!.result
}
