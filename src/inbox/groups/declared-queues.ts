import { orderByOf } from '../../domain/group-order.ts'
import type { GroupSettings } from '../../domain/group-settings.ts'
import type { TenantId } from '../../domain/ids.ts'
import { toQueueLimit } from '../../domain/queue-limits.ts'
import type { SharedFilter } from '../../domain/topic.ts'
import type { DeclaredGroups, GroupKey, InboxLimits } from '../contract.ts'
import { throughPartitions } from '../partitions/tree.ts'
import { type InboxRanges, propose } from '../ranges.ts'
import type { CommandExtension } from '../store/extensions.ts'
import { groupInbox, inboxStart, nameOf } from '../store/schema.ts'
import type { DeclareCommand, DeclareResponse, UndeclaredResponse } from './store/types.ts'

/** The queues of declared groups. The catalog changes them through this class, and keeps its settings current. */
export class DeclaredQueues implements DeclaredGroups {
  /** Called every five minutes for a group with jobs that its members have declined. Declaring it offers them again. */
  onUnclaimed: (group: GroupKey) => Promise<void> = async () => {}
  readonly #ranges: Pick<InboxRanges, 'mutate'>
  readonly #changed: (queue: string) => void
  /** By tenant and group name. */
  readonly #known = new Map<TenantId, Map<string, { filter: string; settings: GroupSettings }>>()

  /** @param changed called with the name of a queue after its settings have changed */
  constructor(ranges: Pick<InboxRanges, 'mutate'>, changed: (queue: string) => void) {
    this.#ranges = ranges
    this.#changed = changed
  }

  of(tenant: TenantId, { group, filter, ordered }: SharedFilter): GroupSettings | undefined {
    const known = this.#known.get(tenant)?.get(group)
    return known?.filter === filter && !ordered ? known.settings : undefined
  }

  filterOf(tenant: TenantId, name: string): string | undefined {
    return this.#known.get(tenant)?.get(name)?.filter
  }

  /** Sets or removes the settings that this process applies to a group's publishes and members. */
  set(key: GroupKey, settings: GroupSettings | null): void {
    const { tenant, group, filter } = key
    const groups = this.#known.get(tenant) ?? new Map()
    if (settings === null) groups.delete(group)
    else groups.set(group, { filter, settings })
    if (groups.size === 0) this.#known.delete(tenant)
    else this.#known.set(tenant, groups)
    this.#changed(nameOf(rootOf(key)))
  }

  /** Creates or updates all partitions. The caller then adds the route. */
  async declare(group: GroupKey, settings: GroupSettings, version: number): Promise<DeclareResponse> {
    const partitions = await throughPartitions(rootOf(group), (key) => {
      const command = { ...declareCommand(key, settings, version), extension: extensionOf(settings) }
      return propose(this.#ranges, command)
    })
    const responses = partitions.map(({ result }) => result)
    return responses.find(({ type }) => type === 'outdated') ?? responses[0]!
  }

  /**
   * Deletes all partitions. The caller then updates the route. Returns null if the queue has a later definition.
   * @param limits those of the undeclared group in which persistent members remain
   */
  async undeclare(group: GroupKey, version: number, limits: InboxLimits): Promise<UndeclaredResponse | null> {
    const [root] = await throughPartitions(rootOf(group), (key) =>
      propose(this.#ranges, { type: 'undeclare', key, version, limits }),
    )
    return root!.result === 'none' ? null : root!.result
  }
}

export function declareCommand(key: Uint8Array, settings: GroupSettings, version: number): DeclareCommand {
  const { messagesMax, bytesMax, dropPolicy, orderKey, window, ackTimeoutSeconds, attemptsMax, requireAcks } = settings
  return {
    type: 'declare',
    key,
    declared: { version, window, ackTimeoutSeconds, attemptsMax },
    limits: {
      messagesMax: toQueueLimit(messagesMax),
      bytesMax: toQueueLimit(bytesMax),
      dropPolicy,
      queueQos0: true,
      filtersMax: 0,
    },
    orderBy: orderByOf(orderKey) ?? null,
    ...((requireAcks || !settings.deadLetterPause) && { extension: extensionOf(settings) }),
  }
}

function extensionOf({ requireAcks, deadLetterPause }: GroupSettings): CommandExtension {
  return deadLetterPause ? { requireAcks } : { requireAcks, skipsPause: true }
}

export function rootOf(group: GroupKey): Buffer {
  return inboxStart(group.tenant, groupInbox(group))
}
