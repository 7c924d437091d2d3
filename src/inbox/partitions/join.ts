import type { Random } from '../../base/time/clock.ts'
import type { JoinCommand, LeftResponse } from '../groups/store/types.ts'
import { type InboxRanges, propose } from '../ranges.ts'
import type { Command, Response } from '../store/tables.ts'
import { readPartitions, wholeQueue } from './reports.ts'
import { mutatePartitions, type PartitionResult, throughPartitions } from './tree.ts'

/** Maximum attempts to replace idle members. One fails if they have connected, or another join has replaced them. */
const REPLACEMENTS_MAX = 16

/**
 * Adds a member to all partitions of a group, and returns the root's response. One partition cannot know whether a member
 * has an unfinished QoS 2 delivery in another, so in a full divided group this function names those that make room.
 */
export async function joinPartitions(ranges: InboxRanges, random: Random, command: JoinCommand): Promise<Response> {
  let response = await mutatePartitions(ranges, command)
  for (let attempt = 0; response === 'quota' && command.evicts && attempt < REPLACEMENTS_MAX; attempt++) {
    const partitions = await readPartitions(ranges, command.key)
    if (partitions[0]?.division === undefined) break
    const members = wholeQueue(partitions).members.filter(({ persistent }) => persistent)
    const idle = members.filter(({ node, unacknowledged }) => node === null && unacknowledged === 0)
    const excess = members.length + 1 - command.limits.filtersMax
    if (idle.length < excess) break
    // Concurrent joins would all choose the same oldest member.
    const replaces = Array.from({ length: excess }, () => idle.splice(random.below(idle.length), 1)[0]!.client)
    response = await mutatePartitions(ranges, { replaces, ...command })
  }
  return response
}

/**
 * Removes a member from all partitions of a group. If it is the last one, an evicted member joins first. The attempts end,
 * because each such join deletes the record of one evicted member.
 */
export async function leavePartitions(
  ranges: InboxRanges,
  command: Extract<Command, { type: 'leave' }>,
): Promise<PartitionResult<LeftResponse>[]> {
  for (;;) {
    const results = await throughPartitions(command.key, (key) => propose(ranges, { ...command, key }))
    const { successor } = results[0]!.result
    if (successor === undefined) return results
    await mutatePartitions(ranges, { type: 'join', key: command.key, ...successor })
  }
}
