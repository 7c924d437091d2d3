import type { Logger } from '../../base/logging.ts'
import type { Clock, Random } from '../../base/time/clock.ts'
import type { Gate } from '../../cluster/feature-gates.ts'
import { SpaceCeilings } from '../../domain/space-ceiling.ts'
import { SHARING_KEYS_MIN } from '../../kv/engine/disk/value-dedup.ts'
import type { QueueCalls, QueueSize } from '../contract.ts'
import { mutatePartitions, throughPartitions } from '../partitions/tree.ts'
import { fenceOf, type InboxRanges, inboxKey, queryAt } from '../ranges.ts'
import { FullQueues } from './full-queues.ts'
import { insertAll, type UpkeptInsert } from './insert.ts'
import { InsertFeedback } from './insert-feedback.ts'
import { LimitReviews } from './limit-reviews.ts'
import type { Qos0Router } from './qos0-router.ts'
import { decodeEntry } from './store/queue-entry-codec.ts'
import { TopicWrites } from './topic-writes.ts'

/** An upper bound of all sequence numbers in a queue. */
const SEQUENCE_MAX = Number.MAX_SAFE_INTEGER - 1

interface Parts {
  ranges: InboxRanges
  clock: Clock
  random: Random
  log: Logger
  ceilings?: SpaceCeilings
  isOpen(gate: Gate): boolean
}

export function queueCalls(
  { ranges, clock, random, log, isOpen, ceilings = new SpaceCeilings() }: Parts,
  qos0: Qos0Router,
): QueueCalls & { fullQueues: FullQueues } {
  const reviews = new LimitReviews(ranges)
  const fullQueues = new FullQueues({ ranges, reviews, clock, random, log, ceilings })
  const feedback = new InsertFeedback(fullQueues, reviews)
  const writes = new TopicWrites()
  return {
    fullQueues,
    whenSent: (done) => qos0.whenSent(done),
    awaitQos0Turn: (owner, done) => qos0.awaitTurn(owner, done),

    insert(tenant, given, done) {
      const insert: UpkeptInsert = given.dedup ? { ...given, dedup: { keepsRecent: true, ...given.dedup } } : given
      const hasUpkeep = insert.isAdmitted === true
      if (hasUpkeep) insert.limitsAtMs = insert.limits?.changedAtMs(tenant) ?? 0
      // The engine stores a message for many queues only once, which it could not do inside their packs.
      if (!insert.isSlice && insert.targets.length < SHARING_KEYS_MIN && isOpen('packed-queues')) insert.mayPack = true
      const ceiling = ceilings.of(tenant)
      if (ceiling !== undefined) insert.extension = { ceilingBytes: ceiling.bytes }
      const finish = hasUpkeep || insert.extension !== undefined ? feedback.track(tenant, insert, done) : done
      const lowered = writes.lowered(tenant, insert)
      const write = writes.begin(tenant, insert)
      insertAll(
        qos0,
        tenant,
        insert,
        (target, later, tag) =>
          qos0.deliverQos0(
            tenant,
            insert,
            target,
            later,
            tag,
            lowered?.inboxes.has(target.inbox) ? lowered.write : null,
          ),
        (error, results) => {
          finish(error, results)
          if (write !== null) writes.end(write)
        },
      )
    },

    async setLimits(queue, limits) {
      await mutatePartitions(ranges, { type: 'set-limits', ...fenceOf(queue), limits })
    },

    async isOnline(key, incarnation) {
      return typeof (await queryAt(ranges, { type: 'qos0', key: inboxKey(key), incarnation })) === 'object'
    },

    async queued(key, msMax, membersMax) {
      const options = msMax === undefined ? {} : { deadlineMs: msMax }
      const members = membersMax === undefined ? {} : { membersMax }
      const results = await throughPartitions(inboxKey(key), (each) =>
        queryAt(ranges, { type: 'queue', key: each, ...members }, options),
      )
      const [size, ...others] = results.map(({ result }) => result)
      for (const other of others) if (other !== null) addSize(size!, other)
      return size ?? null
    },

    async peek(session, { after, limit, bytesMax }) {
      const key = inboxKey(session)
      const { incarnation } = session
      const query = { type: 'entries', key, incarnation, from: after + 1, to: SEQUENCE_MAX, limit, bytesMax } as const
      const { sequences, values, examined } = await queryAt(ranges, query)
      const entries = sequences.map((sequence, i) => decodeEntry(sequence, 0, false, values[i]!))
      return { entries, next: examined === SEQUENCE_MAX ? null : examined }
    },
  }
}

function addSize(total: QueueSize, { messages, bytes, members }: QueueSize): void {
  total.messages += messages
  total.bytes += bytes
  const inFlight = new Map(members?.listed.map((member) => [member.client, member.inFlight]))
  for (const member of total.members?.listed ?? []) member.inFlight += inFlight.get(member.client) ?? 0
}
