import { shortLived } from '../../base/bytes/slab.ts'
import { BrokerError } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import type { Clock } from '../../base/time/clock.ts'
import { compareBytes } from '../../kv/engine/bytes.ts'
import type {
  AttachRequest,
  InboxHead,
  PublishDigests,
  Qos2Calls,
  SessionCalls,
  SessionHandle,
  SubscriptionCalls,
  Will,
} from '../contract.ts'
import { conflict } from '../errors.ts'
import type { NodeLeases } from '../leases/node-leases.ts'
import { groupsOf, type InboxObserver } from '../observer.ts'
import { fenceOf, type InboxRanges, inboxKey, propose, proposeAs, queryAt } from '../ranges.ts'
import { GROUP_MARK, nameOf, pageBounds } from '../store/schema.ts'
import type { InboxQueryResult } from '../store/tables.ts'
import { SessionLookups } from './session-lookups.ts'
import type { SessionOwnership } from './session-ownership.ts'
import type { AttachCommand, DetachCommand } from './store/types.ts'
import type { SubscriptionConfirmer } from './subscription-confirmer.ts'

/**
 * Maximum number of range queries used to fill one page of a session listing. Each query scans a bounded number of
 * sessions.
 */
const LIST_QUERIES_MAX = 20

interface Parts {
  ranges: InboxRanges
  clock: Clock
  observer: InboxObserver
  leases: NodeLeases
}

export function sessionCalls(
  parts: Parts,
  ownership: SessionOwnership,
  confirmer: SubscriptionConfirmer,
): SessionCalls {
  const { ranges, clock, observer, leases } = parts
  const lookups = new SessionLookups(ranges, clock)
  return {
    async head(key, msMax, willPending) {
      const start = inboxKey(key)
      const options: { deadlineMs?: number } = msMax === undefined ? {} : { deadlineMs: msMax }
      if (willPending !== undefined) {
        if (msMax !== undefined) {
          const untilMs = clock.monotonic() + msMax
          if (!(await lookups.mayExist(start, untilMs, msMax))) return null
          options.deadlineMs = Math.max(1, untilMs - clock.monotonic())
        }
        const response = await ranges.query(start, { type: 'head', key: start, wills: true }, options)
        if (response !== 'will-pending') return response as InboxHead | null
        willPending()
      }
      return (await ranges.query(start, { type: 'head', key: start }, options)) as InboxHead | null
    },

    isCutOff: (key) => ranges.isCutOff(inboxKey(key)),

    async attach(request) {
      const { tenant, inbox, connection } = request
      if (inbox === '' || inbox.startsWith(GROUP_MARK)) {
        throw new BrokerError(
          'INVALID_ARGUMENT',
          `Cannot open session "${inbox}": this name is reserved for shared subscriptions and connectors`,
        )
      }
      const command = attachCommand(request)
      const response = await ownership.attach(command, request)
      const { incarnation, attachment, sessionPresent, subscriptions, received, ended, previous, tail = 0 } = response
      const owner: SessionHandle = { tenant, inbox, incarnation, connection, attachment, tailAtAttach: tail }
      return {
        owner,
        sessionPresent,
        subscriptions,
        received,
        previous,
        ...(response.isInherited && { isInherited: true }),
        ...(response.willPending && { willPending: true }),
        groups: groupsOf(request, subscriptions),
        ended: ended === null ? null : { groups: groupsOf(request, ended.subscriptions), ...ended },
      }
    },

    async detach({ owner, expirySeconds, discardWill, sentUpTo, liveSentUpTo = sentUpTo, ageMs, reason }) {
      const fence = fenceOf(owner)
      const name = nameOf(fence.key)
      // Stop delivering queued messages first, because that also stores the client's pending acknowledgements. Commands
      // for one session are applied in order, so they take effect before the session is marked offline.
      const feed = observer.feedOf(owner)
      feed?.close()
      confirmer.flush(owner)
      const members = observer.members.get(name)
      if (members?.owner.connection === owner.connection) for (const group of [...members.feeds]) group.close()
      const command: DetachCommand = { type: 'detach', ...fence, expirySeconds, discardWill, sentUpTo }
      command.sentUpTo = Math.max(sentUpTo, feed?.spareUpTo ?? 0)
      if (ageMs) command.extension = { ageMs }
      const overtakenAfter = Math.max(liveSentUpTo, feed?.spareUpTo ?? 0)
      if (overtakenAfter < command.sentUpTo) command.extension = { overtakenAfter, ...command.extension }
      if (reason !== undefined) command.reason = reason
      const outcome = await ownership.detach(command)
      if (outcome === 'conflict') throw conflict(owner)
    },

    async ready(key, msMax) {
      await leases.holder.ready(inboxKey(key), msMax)
    },

    async remove(key, incarnation) {
      return (
        (await propose(ranges, { type: 'remove', key: inboxKey(key), incarnation: incarnation ?? null })) === 'done'
      )
    },

    async expire(key, incarnation, sinceMs) {
      return (await propose(ranges, { type: 'expire', key: inboxKey(key), incarnation, sinceMs })) === 'done'
    },

    async list(tenant, page) {
      const { limit, prefix = '', detached = false } = page
      const bounds = pageBounds(tenant, prefix, page.after ?? null)
      const heads: InboxHead[] = []
      let from: Uint8Array | null = compareBytes(bounds.start, bounds.end) < 0 ? bounds.start : null
      let last = page.after ?? null
      let queries = 0
      while (from !== null && heads.length < limit && queries < LIST_QUERIES_MAX) {
        const query = { type: 'list', from, to: bounds.end, limit: limit - heads.length, detached } as const
        const response = (await ranges.query(from, query)) as InboxQueryResult<'list'>
        heads.push(...response.heads)
        if (response.last !== null) {
          last = response.last
          queries++
        }
        from = response.next
      }
      return { heads, next: from === null ? null : last }
    },
  }
}

function attachCommand(request: AttachRequest): Omit<AttachCommand, 'nodeIncarnation'> {
  const { client, connection, node, cleanStart, expirySeconds, limits, presenceRetentionSeconds } = request
  return {
    type: 'attach',
    key: inboxKey(request),
    connection,
    node,
    cleanStart,
    expirySeconds,
    will: request.will && copyWill(request.will, client.user),
    ...client,
    limits,
    ...(presenceRetentionSeconds !== undefined && { presenceRetentionSeconds }),
    ...(request.ownsClientId && { ownsClientId: true }),
  }
}

/**
 * Copies a will so that it can outlive its CONNECT packet. The original's payload and properties are views into that
 * packet's buffer.
 */
function copyWill({ message, delaySeconds, listener }: Will, sender: string): Will {
  const { payload, properties } = message
  return {
    message: { ...message, payload: shortLived.copy(payload), properties: shortLived.copy(properties) },
    delaySeconds,
    ...(listener !== undefined && { listener }),
    ...(sender !== '' && { sender }),
  }
}

export function subscriptionCalls(ranges: InboxRanges, confirmer: SubscriptionConfirmer): SubscriptionCalls {
  return {
    async subscribe(owner, subscriptions) {
      confirmer.flush(owner)
      return (await proposeAs(ranges, owner, { type: 'subscribe', ...fenceOf(owner), subscriptions })).outcomes
    },
    confirm: (owner, filters, isUrgent) => {
      if (filters.length > 0) confirmer.add(owner, filters)
      if (isUrgent) confirmer.flushIfTrimmed(owner)
    },
    async advance(owner, filter, position) {
      await proposeAs(ranges, owner, { type: 'advance', ...fenceOf(owner), filter, position })
    },
    async unsubscribe(owner, filters) {
      confirmer.flush(owner)
      return (await proposeAs(ranges, owner, { type: 'unsubscribe', ...fenceOf(owner), filters })).existed
    },
    subscriptions: async (key) => (await queryAt(ranges, { type: 'filters', key: inboxKey(key) })).subscriptions,
    subscriptionPage: (key, page) => queryAt(ranges, { type: 'filters', key: inboxKey(key), page }),
  }
}

export function sendConfirm(ranges: InboxRanges, log: Logger, owner: SessionHandle, filters: readonly string[]): void {
  const fence = fenceOf(owner)
  ranges.mutateWith(fence.key, { type: 'confirm', ...fence, filters }, (error) => {
    // A failure here loses nothing. The subscriptions stay marked as pending in storage, and are added to the routing
    // table again when the client next connects.
    if (error !== null)
      log.warn(
        { err: error, inbox: owner.inbox },
        "Cannot mark a session's subscriptions as active in storage: they will be added to the routing table again when its client reconnects",
      )
  })
}

export function qos2Calls(ranges: InboxRanges): Qos2Calls {
  return {
    async receive(owner, packetId, digests = null, dup = true) {
      const form = digests === null ? ({ type: 'receive' } as const) : receiveForm(digests, dup)
      const { number, repeated, floor, isRouted } = await proposeAs(ranges, owner, {
        packetId,
        ...form,
        ...fenceOf(owner),
      })
      return isRouted ? { number, repeated, floor, isRouted } : { number, repeated, floor }
    },
    async refuse(owner, packetId, digests) {
      await proposeAs(ranges, owner, { type: 'refuse', ...fenceOf(owner), packetId, digest: formerOf(digests) })
    },
    async markRouted(owner, numbers) {
      if (numbers.length > 0) await propose(ranges, { type: 'mark-routed', key: inboxKey(owner), numbers })
    },
    async release(owner, packetId) {
      return (await proposeAs(ranges, owner, { type: 'release', ...fenceOf(owner), packetId })) === 'done'
    },
  }
}

function receiveForm(digests: PublishDigests | number, dup: boolean) {
  const form = { type: 'receive-digest', digest: formerOf(digests), dup } as const
  return typeof digests === 'number' ? form : { ...form, extension: { soundDigest: digests.sound } }
}

/** Returns the digest that goes into the fixed layout of a command. */
function formerOf(digests: PublishDigests | number): number {
  return typeof digests === 'number' ? digests : digests.former
}
