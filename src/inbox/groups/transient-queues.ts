import type { TransientQueues } from '../contract.ts'
import type { InboxRanges } from '../feed/types.ts'
import { throughPartitions } from '../partitions/tree.ts'
import type { Response } from '../store/command.ts'
import { rootOf } from './declared-queues.ts'
import { NO_MEMBER, UNCHANGED } from './store/group-record.ts'

type ResponseOf<Type> = Extract<Response, { type: Type }>

export function transientQueuesIn(ranges: Pick<InboxRanges, 'mutate'>): TransientQueues {
  return {
    async create(group, own) {
      const limits = { ...own, filtersMax: 0 }
      const key = rootOf(group)
      const command = { type: 'join', key, member: NO_MEMBER, incarnation: 0, options: UNCHANGED, limits } as const
      return ((await ranges.mutate(key, command)) as ResponseOf<'joined'>).incarnation
    },

    async endIfUnused(group) {
      const [root] = await throughPartitions(rootOf(group), async (key) => {
        const command = { type: 'leave', key, member: NO_MEMBER, incarnation: null } as const
        const left = (await ranges.mutate(key, command)) as ResponseOf<'left'>
        // The members of a partition that stays may not have joined its newest child yet.
        return left.endedIncarnation === null ? { ...left, children: [] } : left
      })
      return root!.result.endedIncarnation
    },
  }
}
