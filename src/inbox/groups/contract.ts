import type { SubscriptionOptions } from '../../dist/index.ts'
import type { GroupSettings } from '../../domain/group-settings.ts'
import type { InboxId, TenantId } from '../../domain/ids.ts'
import type { SharedFilter } from '../../domain/topic.ts'
import type { GroupKey, InboxKey, SessionHandle } from '../keys.ts'
import type { InboxLimits } from '../queue/contract.ts'

export interface GroupCalls {
  /**
   * Adds `member` to a shared subscription's queue, which exists as long as some member has a persistent session.
   * Joining again only updates the queue's limits.
   */
  joinGroup(
    group: GroupKey,
    member: SessionHandle,
    options: SubscriptionOptions,
    limits: InboxLimits,
  ): Promise<GroupJoined>
  /**
   * Removes `member` from a shared subscription group. `incarnation` identifies one particular session of the client
   * id. If it is given, a newer session with that client id stays in the group.
   */
  leaveGroup(group: GroupKey, member: InboxKey, incarnation?: number): Promise<GroupLeft>
  readonly declared: DeclaredGroups
}

export interface GroupJoined {
  /** The name of the queue that stores the shared subscription's messages. */
  inbox: InboxId
  incarnation: number
  /**
   * True if this call created the shared group's queue. The caller must then add the route that delivers to that queue.
   */
  created: boolean
}

export interface GroupLeft {
  /**
   * Set if the shared subscription's queue was deleted because its last member left. The caller must then remove the
   * subscription from the routing table.
   */
  ended: { inbox: InboxId; incarnation: number } | null
}

/** The declared groups that this process knows. It may lag behind the catalog. */
export interface DeclaredGroups {
  /** Returns the same object until the definition changes. */
  of(tenant: TenantId, group: SharedFilter): GroupSettings | undefined
  /** Returns the filter of the declared group with this name. */
  filterOf(tenant: TenantId, name: string): string | undefined
}

/** The queues that clean members create for their ordered groups. The caller maintains the routes. */
export interface TransientQueues {
  /** Creates the queue unless it exists, and returns its incarnation. */
  create(group: GroupKey, limits: InboxLimits): Promise<number>
  /** Ends an undeclared queue that has no member, and returns its incarnation. Otherwise returns null. */
  endIfUnused(group: GroupKey): Promise<number | null>
}
