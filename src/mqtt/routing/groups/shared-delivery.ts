import { BrokerError } from '../../../base/errors.ts'
import type { Random } from '../../../base/time/clock.ts'
import { type GroupMember, type MatchedGroup, type PickOptions, pickMember } from '../../../dist/index.ts'
import { type OrderBy, orderingKey, orderOf } from '../../../domain/group-order.ts'
import type { TenantId } from '../../../domain/ids.ts'
import type { Message } from '../../../domain/message.ts'
import type { Identity } from '../../../inbox/index.ts'
import type { SettingsSource } from '../../../tenant/index.ts'
import { deliverTo } from '../clean/local-targets.ts'
import type { DeliveryReceipts, NodeRoute, OtherNodes } from '../clean/remote-route.ts'
import type { LocalTarget } from '../clean/subscriber.ts'
import { activeMemberCount, type LocalGroup, type LocalTable } from '../lookup/local-table.ts'
import { Publication } from '../publication.ts'
import { declinedByAll, isStalled, pickAllowedMember } from './shared-selection.ts'

export interface GroupDeliveryParts {
  table: LocalTable
  node: string
  settings: Pick<SettingsSource, 'of'>
  others: OtherNodes
  random: Random
  receipts: DeliveryReceipts
}

/**
 * The result of offering a message to a shared subscription group.
 * - `taken`: a member or its node has the message.
 * - `inbox`: the caller must write it to the group's stored queue.
 * - `nobody`: the group has no members.
 */
export type GroupOutcome = 'taken' | 'inbox' | 'nobody'

/**
 * Makes the PUBACK or PUBREC to the publisher wait for one more asynchronous operation. Returns the callback to call
 * when that operation ends.
 */
type Expect = () => (error: Error | null) => void

const late = new Publication()

/**
 * Chooses which member of a shared subscription gets a message. The member may be on any node.
 *
 * If the group has a stored queue, every message goes there, and the queue assigns it to a connected member. Otherwise:
 * - A message that no member of this process may receive, or that is too large for them, is offered to the other nodes in turn.
 * - An ordered group (`$oshare`, or listed in `orderedGroups`) chooses by rendezvous hashing of the ordering key over all
 *   members, regardless of capacity.
 * - An unordered group (`$share`) first tries a member of this process that has capacity, in proportion to this
 *   process's share of the members. With `groupStrategy: local`, only the members on this node count, on whichever of
 *   its workers, and they are preferred in the next two steps.
 * - A remaining QoS 0 message goes to a node that last had capacity, or else to any member.
 * - A remaining QoS 1 or 2 message, or one that a node has redirected, is offered to each node in turn.
 */
export class GroupDelivery {
  readonly #parts: GroupDeliveryParts
  readonly #routes = new WeakMap<MatchedGroup, Map<string, NodeRoute>>()
  #pickedGroup: MatchedGroup | null = null
  /** Reused for every message. */
  readonly #pickOptions: PickOptions
  /** Picks among the other nodes at random, regardless of their capacity. */
  readonly #anyOtherNode: PickOptions

  constructor(parts: GroupDeliveryParts) {
    this.#parts = parts
    this.#pickOptions = {
      ordered: false,
      publisherKey: '',
      random: parts.random,
      localNode: parts.node,
      siblings: undefined,
      creditOf: (node) => (node === parts.node ? 0 : parts.others.groupCredit(node, this.#pickedGroup!)),
    }
    this.#anyOtherNode = {
      ...this.#pickOptions,
      creditOf: (node) => (node === parts.node || parts.others.isGone(node) ? 0 : 1),
    }
  }

  /**
   * Delivers a message to one member of a shared subscription group. Its members may have changed before a repeat, which
   * would then go to a new queue or to another process. So this process remembers the numbered messages that a member has taken.
   */
  deliver(tenant: TenantId, publication: Publication, group: MatchedGroup, expect: Expect): GroupOutcome {
    const { identity } = publication
    if (identity === null) return this.#deliver(tenant, publication, group, expect)
    const { table, settings } = this.#parts
    const name = `routed\0${receiverOf(group)}`
    const isQueried = !hasInbox(group) && orderOf(group, settings.of(tenant)) === undefined
    if (identity.mayBeRepeat && !isQueried && table.repeats.has(tenant, identity, name)) return 'taken'
    let open = 1
    let hasFailed = false
    const settled = (isTaken: boolean) => {
      hasFailed ||= !isTaken
      if (--open === 0 && !hasFailed) table.repeats.admit(tenant, identity, name)
    }
    const outcome = this.#deliver(tenant, publication, group, () => {
      const settle = expect()
      open++
      return (error) => {
        settled(error === null)
        settle(error)
      }
    })
    settled(outcome === 'taken')
    return outcome
  }

  #deliver(tenant: TenantId, publication: Publication, group: MatchedGroup, expect: Expect): GroupOutcome {
    if (hasInbox(group)) return 'inbox'
    const { table, others, node } = this.#parts
    const { identity } = publication
    if (identity !== null && table.repeats.has(tenant, identity, receiverOf(group))) return 'taken'
    const local = table.group(tenant, group.group, group.filter, group.ordered)
    const settings = this.#parts.settings.of(tenant)
    const orderBy = orderOf(group, settings)
    const hasOtherNodes = group.members.some((member) => member.kind === 'node' && member.node !== node)
    if (identity?.mayBeRepeat && hasOtherNodes && orderBy === undefined) {
      if (!this.#repeatElsewhere(tenant, publication, group)) expect()(tooManyPending(group))
      return 'taken'
    }
    const declinedHere = hasOtherNodes && local !== undefined ? declinedByAll(local, publication) : null
    if (declinedHere !== null) {
      const message = publication.message()
      const key = orderBy === undefined ? undefined : orderingKey(orderBy, message)
      const offer = { tenant, group, message, identity, siblings: undefined, declinedHere, key, takeHere: () => false }
      if (!others.dispatchShared(offer)) expect()(tooManyPending(group))
      return 'taken'
    }
    if (orderBy !== undefined) return this.#deliverOrdered(tenant, publication, group, local, orderBy, expect)
    if (!hasOtherNodes) return deliverToLocalMember(local, publication, true) ? 'taken' : 'nobody'
    const siblings = settings.groupStrategy === 'local' ? others.siblings : undefined
    const isTurn = siblings?.size === 0 || this.#isLocalTurn(group, siblings)
    if (isTurn && deliverToLocalMember(local, publication, false)) return 'taken'
    if (publication.qos === 0 && !publication.redirected)
      return this.#deliverQos0(tenant, publication, group, local, siblings)
    const message = publication.message()
    const taken = others.dispatchShared({
      tenant,
      group,
      message,
      identity,
      siblings,
      isStalledHere: local !== undefined && isStalled(local),
      takeHere: (late, ignoreCapacity) => this.#takeHere(tenant, group, late, identity, ignoreCapacity),
    })
    if (!taken && !deliverToLocalMember(local, publication, false)) expect()(tooManyPending(group))
    return 'taken'
  }

  /** Any process with a member may have had the first attempt, so all are queried before one is offered the repeat. */
  #repeatElsewhere(tenant: TenantId, publication: Publication, group: MatchedGroup): boolean {
    const { node, others } = this.#parts
    const { identity } = publication
    return others.dispatchShared({
      tenant,
      group,
      message: publication.message(),
      identity,
      earlier: group.members.flatMap((member) => (member.kind === 'node' && member.node !== node ? [member.node] : [])),
      siblings: undefined,
      takeHere: (message, ignoreCapacity) => this.#takeHere(tenant, group, message, identity, ignoreCapacity),
    })
  }

  /**
   * Decides at random whether a member of this process should get the next message of a shared subscription. The
   * probability is this process's fraction of the competing members.
   * @param siblings if given, only the members of these processes compete, and only while they have capacity
   */
  #isLocalTurn(group: MatchedGroup, siblings: ReadonlySet<string> | undefined): boolean {
    const { node, others, random } = this.#parts
    let here = 0
    let rivals = 0
    for (const member of group.members) {
      if (member.kind !== 'node') rivals += siblings === undefined ? 1 : 0
      else if (member.node === node) here = member.count
      else if (siblings === undefined || (siblings.has(member.node) && others.groupCredit(member.node, group) > 0)) {
        rivals += member.count
      }
    }
    return random.float() * (here + rivals) < here
  }

  #deliverOrdered(
    tenant: TenantId,
    publication: Publication,
    group: MatchedGroup,
    local: LocalGroup | undefined,
    orderBy: OrderBy,
    expect: Expect,
  ): GroupOutcome {
    const { node } = this.#parts
    const key = orderingKey(orderBy, publication)
    const member = this.#pickByKey(group, key, local)
    if (member?.kind === 'inbox') return 'inbox'
    if (member === null || member.node === node) {
      return deliverToLocalMember(local, publication, true, orderBy) ? 'taken' : 'nobody'
    }
    if (publication.redirected) {
      // The routes are changing, so the next node may have no member either. Offers visit each node at most once.
      const takeHere = (message: Message) => this.#takeHere(tenant, group, message, null, true, orderBy)
      const offer = { tenant, group, message: publication.message(), siblings: undefined, key, takeHere }
      if (!this.#parts.others.dispatchShared(offer)) expect()(tooManyPending(group))
      return 'taken'
    }
    const route = this.#route(member.node, tenant, publication.topic, group)
    const sent = route.send(publication)
    if (sent === 'full') route.wait(publication.message(), expect(), publication.identity)
    else if (sent === 'accepted' && publication.qos > 0) this.#parts.receipts.wait(member.node, expect())
    return 'taken'
  }

  /** Chooses a member regardless of its capacity. */
  #pickByKey(group: MatchedGroup, key: string, local: LocalGroup | undefined): GroupMember | null {
    const member = this.#pick(group, key, true)
    if (member?.kind !== 'node' || !this.#isIdle(member.node, local)) return member
    const members = group.members.filter((other) => other.kind === 'inbox' || !this.#isIdle(other.node, local))
    return this.#pick({ ...group, members }, key, true)
  }

  /**
   * True if a node that the route table still lists for a shared subscription cannot take messages, because it is gone
   * or has no active group member.
   */
  #isIdle(node: string, local: LocalGroup | undefined): boolean {
    if (node !== this.#parts.node) return this.#parts.others.isGone(node)
    return local === undefined || activeMemberCount(local) === 0
  }

  #deliverQos0(
    tenant: TenantId,
    publication: Publication,
    group: MatchedGroup,
    local: LocalGroup | undefined,
    siblings: ReadonlySet<string> | undefined,
  ): GroupOutcome {
    let member = this.#pick(group, publication.publisher, false, siblings)
    // If all members are full, one of this process takes the message, even if it has stalled. A long job looks like a
    // stall, and the members on other nodes may have stalled too.
    if (member === null && deliverToLocalMember(local, publication, true)) return 'taken'
    member ??= pickMember(group.members, this.#anyOtherNode)
    if (member === null) return 'nobody'
    if (member.kind === 'inbox') return 'inbox'
    this.#route(member.node, tenant, publication.topic, group).send(publication)
    return 'taken'
  }

  #takeHere(
    tenant: TenantId,
    group: MatchedGroup,
    message: Message,
    identity: Identity | null,
    ignoreCapacity: boolean,
    orderBy?: OrderBy,
  ): boolean {
    const local = this.#parts.table.group(tenant, group.group, group.filter, group.ordered)
    late.fromMessage(message)
    late.identity = identity
    return deliverToLocalMember(local, late, ignoreCapacity, orderBy)
  }

  #pick(
    group: MatchedGroup,
    publisherKey: string,
    ordered: boolean,
    siblings?: ReadonlySet<string>,
  ): GroupMember | null {
    const options = this.#pickOptions
    options.ordered = ordered
    options.publisherKey = publisherKey
    options.siblings = siblings
    this.#pickedGroup = group
    return pickMember(group.members, options)
  }

  #route(node: string, tenant: TenantId, topic: string, group: MatchedGroup): NodeRoute {
    let routes = this.#routes.get(group)
    if (routes === undefined) this.#routes.set(group, (routes = new Map()))
    let route = routes.get(node)
    if (route === undefined) routes.set(node, (route = this.#parts.others.groupRoute(node, tenant, topic, group)))
    return route
  }
}

function tooManyPending({ group }: MatchedGroup): BrokerError {
  return new BrokerError(
    'OVERLOADED',
    `Cannot send to shared group "${group}": too many messages are pending; try again later`,
  )
}

/** Returns the name under which the `RepeatFilter` knows a group, whichever member got the message. */
export function receiverOf({ group, filter, ordered }: Pick<MatchedGroup, 'group' | 'filter' | 'ordered'>): string {
  return `${ordered ? '$oshare' : '$share'}/${group}/${filter}`
}

function hasInbox(group: MatchedGroup): boolean {
  return group.members.some((member) => member.kind === 'inbox')
}

/**
 * Delivers a message to a member of a shared subscription, or counts it as dropped if the tenant's fan-out rate limit
 * is exceeded.
 */
export function deliverToMember({ rate, repeats }: LocalGroup, publication: Publication, member: LocalTarget): void {
  const { identity } = publication
  if (identity !== null && !repeats.admit(member.group!.tenant, identity, receiverOf(member.group!))) return
  if (rate.take(publication.payloadBytes)) deliverTo(publication, member)
  else member.subscriber.dropped(1, 'quota', publication.topic, publication.qos)
}

/** Delivers a shared subscription message to a group member on this node. Returns false if none could take it. */
function deliverToLocalMember(
  local: LocalGroup | undefined,
  publication: Publication,
  ignoreCapacity: boolean,
  orderBy?: OrderBy,
): boolean {
  const chosen = local === undefined ? null : pickAllowedMember(local, publication, ignoreCapacity, orderBy)
  if (chosen === null) return false
  deliverToMember(local!, publication, chosen)
  return true
}
