import type { Static } from '@sinclair/typebox'
import { BrokerError } from '../../base/errors.ts'
import { formatEventTime } from '../../base/time/civil-time.ts'
import { type Clock, within } from '../../base/time/clock.ts'
import type { NodeNames } from '../../cluster/node-names.ts'
import { type DeclaredGroup, groupKeyOf } from '../../groups/contract.ts'
import { groupInbox, ownerNameOf, type QueueClient } from '../../inbox/index.ts'
import { type QueueDetails, type QueueView, storedView } from '../queues/views.ts'
import { filterWarnings, withWarnings } from '../typing-warnings.ts'
import type { GROUP } from './schemas.ts'

/** The number of queues that a listing reads concurrently. */
const LIST_BATCH = 16
/** How long a request waits for queues. A group whose queue takes longer is shown without it. */
const READ_MS_MAX = 4_000

export interface GroupView<Queue = QueueDetails> extends Omit<Static<typeof GROUP>, 'queue'> {
  queue: Queue | null
}

export interface GroupViewParts {
  queues: Pick<QueueClient, 'report'>
  names: Pick<NodeNames, 'of' | 'replaceIds'>
  clock: Clock
}

/** Joins the definitions of declared groups with the state of their queues. */
export class GroupViews {
  readonly #parts: GroupViewParts

  constructor(parts: GroupViewParts) {
    this.#parts = parts
  }

  async list(
    all: readonly DeclaredGroup[],
    checkpoint: () => Promise<void>,
  ): Promise<{ groups: GroupView<QueueView>[] }> {
    const { clock } = this.#parts
    const deadlineMs = clock.monotonic() + READ_MS_MAX
    const summarize = async (group: DeclaredGroup): Promise<GroupView<QueueView>> => {
      const view = await this.show(group, deadlineMs - clock.monotonic())
      if (view.queue === null) return view
      const { members: _, ...queue } = view.queue
      return { ...view, queue }
    }
    const groups: GroupView<QueueView>[] = []
    for (let i = 0; i < all.length; i += LIST_BATCH) {
      groups.push(...(await Promise.all(all.slice(i, i + LIST_BATCH).map(summarize))))
      await checkpoint()
    }
    return { groups }
  }

  async show(group: DeclaredGroup, msMax: number = READ_MS_MAX): Promise<GroupView> {
    const { names, clock } = this.#parts
    const {
      tenant,
      name,
      filter,
      messagesMax,
      bytesMax,
      dropPolicy,
      orderKey,
      window,
      ackTimeoutSeconds,
      attemptsMax,
      requireAcks,
      deadLetterPause,
      state,
    } = group
    const queue = msMax > 0 ? await within(clock, msMax, this.#read(group)) : null
    const view: GroupView = {
      tenant,
      name,
      filter,
      subscription: ownerNameOf(groupInbox(groupKeyOf(group))),
      messagesMax,
      bytesMax,
      dropPolicy,
      orderKey,
      window,
      ackTimeoutSeconds,
      attemptsMax,
      requireAcks,
      deadLetterPause,
      state,
      createdAt: formatEventTime(clock, group.createdMs),
      declaredBy: group.declaredBy.map((node) => names.of(node)),
      ...(queue ?? { queue: null, error: `The queue was not read within ${READ_MS_MAX / 1_000} s` }),
    }
    return withWarnings(view, filterWarnings([filter]))
  }

  async #read(group: DeclaredGroup): Promise<Pick<GroupView, 'queue' | 'error'>> {
    const { queues, names, clock } = this.#parts
    try {
      const report = await queues.report({ tenant: group.tenant, inbox: groupInbox(groupKeyOf(group)) })
      return report === null
        ? { queue: null, error: 'The queue does not exist yet' }
        : { queue: storedView(report, names, clock) }
    } catch (error) {
      if (error instanceof BrokerError) return { queue: null, error: names.replaceIds(error.message) }
      throw error
    }
  }
}
