import { BrokerError } from '../../base/errors.ts'
import type { Random } from '../../base/time/clock.ts'
import type { GroupCalls, TransientQueues } from '../contract.ts'
import type { InboxObserver } from '../observer.ts'
import { joinPartitions, leavePartitions } from '../partitions/join.ts'
import { partitionStart } from '../partitions/store/partitions.ts'
import { throughPartitions } from '../partitions/tree.ts'
import { type InboxRanges, propose } from '../ranges.ts'
import { NO_CONNECTION } from '../sessions/store/session-record.ts'
import { downgrade, type OpenGates } from '../store/older-releases.ts'
import { groupInbox, inboxStart } from '../store/schema.ts'
import type { Response } from '../store/tables.ts'
import { DeclaredQueues, rootOf } from './declared-queues.ts'
import { NO_MEMBER, UNCHANGED } from './store/group-record.ts'
import type { JoinCommand } from './store/types.ts'

export function groupCalls(
  parts: OpenGates & { ranges: InboxRanges; random: Random; observer: InboxObserver },
): GroupCalls & { declared: DeclaredQueues } {
  const { ranges, random, observer } = parts
  return {
    declared: new DeclaredQueues(ranges, (name) => {
      for (const feed of [...(observer.groups.get(name) ?? [])]) feed.membership.renew?.()
    }),

    async joinGroup(group, member, options, own) {
      const inbox = groupInbox(group)
      const key = inboxStart(group.tenant, inbox)
      const limits = { ...own, filtersMax: own.groupMembersMax ?? 0 }
      const command: JoinCommand = {
        type: 'join',
        key,
        member: member.inbox,
        incarnation: member.incarnation,
        options,
        limits,
        evicts: true,
        extension: { remembersEvicted: true },
      }
      if (member.connection !== NO_CONNECTION) command.isConnected = true
      downgrade(command, parts)
      const response = await joinPartitions(ranges, random, command)
      if (response === 'quota') {
        const text = `Cannot join shared group "${group.group}": it has reached its limit of ${own.groupMembersMax} sessions (groupMembersMax)`
        throw new BrokerError('QUOTA_EXCEEDED', text)
      }
      const { incarnation, created } = response as Extract<Response, { type: 'joined' }>
      return { inbox, incarnation, created }
    },

    async leaveGroup(group, member, incarnation) {
      const inbox = groupInbox(group)
      const key = inboxStart(group.tenant, inbox)
      const command = { type: 'leave', key, member: member.inbox, incarnation: incarnation ?? null } as const
      const [root, ...others] = await leavePartitions(ranges, command)
      const { endedIncarnation } = root!.result
      for (const { partition } of endedIncarnation === null ? [] : others) {
        await propose(ranges, { ...command, key: partitionStart(key, partition), member: NO_MEMBER })
      }
      return { ended: endedIncarnation === null ? null : { inbox, incarnation: endedIncarnation } }
    },
  }
}

export function transientQueuesIn(ranges: Pick<InboxRanges, 'mutate'>): TransientQueues {
  return {
    async create(group, own) {
      const limits = { ...own, filtersMax: 0 }
      const key = rootOf(group)
      const command = { type: 'join', key, member: NO_MEMBER, incarnation: 0, options: UNCHANGED, limits } as const
      return ((await ranges.mutate(key, command)) as Extract<Response, { type: 'joined' }>).incarnation
    },

    async endIfUnused(group) {
      const [root] = await throughPartitions(rootOf(group), async (key) => {
        const command = { type: 'leave', key, member: NO_MEMBER, incarnation: null } as const
        const left = await propose(ranges, command)
        // The members of a partition that stays may not have joined its newest child yet.
        return left.endedIncarnation === null ? { ...left, children: [] } : left
      })
      return root!.result.endedIncarnation
    },
  }
}
