import { expect, test } from 'vitest'
import type { InboxId } from '../../../src/domain/ids.ts'
import type { SessionHandle } from '../../../src/inbox/contract.ts'
import type { FeedScheduler } from '../../../src/inbox/feed/feed-scheduler.ts'
import { type Grown, SessionFeed } from '../../../src/inbox/feed/session-feed.ts'
import { encodeEntry } from '../../../src/inbox/queue/store/queue-entry-codec.ts'
import type { TrimCommand } from '../../../src/inbox/queue/store/types.ts'
import { inboxStart, nameOf } from '../../../src/inbox/store/schema.ts'
import type { Command, InboxQueryResult, Query, Response } from '../../../src/inbox/store/tables.ts'
import { ReadBudget } from '../../../src/kv/flow/read-budget.ts'
import { readParts } from '../../support/scheduler.ts'
import { until } from '../../support/wait.ts'
import { Client, message, TENANT } from './harness.ts'

const owner: SessionHandle = {
  tenant: TENANT,
  inbox: 'c' as InboxId,
  incarnation: 1,
  connection: 'n1/2',
  attachment: 2,
}

/** The effect that a replica emits when it applies an insert. */
function fresh(sequence: number): Grown {
  const entry = { sequence, packetId: 1 + sequence, qos: 1, dup: false, released: false } as const
  return {
    type: 'grown',
    name: '',
    incarnation: 1,
    bytes: 9,
    entry: { ...entry, message: message(`${sequence}`), ...plain },
  }
}
const plain = { retain: false, standing: false, subscriptionIds: [] }

const key = inboxStart(TENANT, 'c' as InboxId)

/** A feed on stubbed ranges, with no timers or other background work. */
function feedOn(ranges: object): { feed: SessionFeed; client: Client } {
  const host = {
    ranges: { leader: () => 'n1', ...ranges },
    listen: (each: SessionFeed) => each.resync(),
    options: { node: 'n2', clock: { now: () => 0, after: () => () => {} }, ...readParts() },
    environment: { isOpen: () => true, budget: new ReadBudget() },
    nowMs: () => 0,
    wake: () => {},
    tickLater: () => {},
    closed: () => {},
  } as unknown as FeedScheduler
  const client = new Client()
  const feed = new SessionFeed(host, nameOf(key), owner, { credit: 10, bytesMax: 1_000_000 }, client)
  return { feed, client }
}

test('an entry that a lagging replica reports may have been sent already, so it is read again and sent with DUP', async () => {
  const requested: Query[] = []
  const answers: Record<string, InboxQueryResult> = {
    open: { type: 'feed', head: 1, tail: 3, window: 64, sentUpTo: 2, messagesMax: 1_000, queueQos0: false },
    entries: {
      type: 'entries',
      sequences: [1, 2],
      examined: 2,
      values: ['1', '2'].map((text) => encodeEntry(message(text), { qos: 1, ...plain })),
    },
  }
  const query = async (_key: Uint8Array, question: Query) => {
    requested.push(question)
    return answers[question.type]!
  }
  const { feed, client } = feedOn({ query })
  feed.open()
  // The attach went through another replica, and this one is still applying earlier entries.
  for (const sequence of [1, 2, 3]) feed.grown(fresh(sequence))
  await until(() => expect(client.seen).toEqual(['1+', '2+', '3']))
  expect(requested.map(({ type }) => type)).toEqual(['open', 'entries'])
})

test('the floor does not pass the entries of a trim that failed', async () => {
  const opened = { type: 'feed', head: 1, tail: 0, window: 64, sentUpTo: 0, messagesMax: 1_000, queueQos0: false }
  const trims: { command: TrimCommand; done: (error: Error) => void }[] = []
  const { feed, client } = feedOn({
    query: async () => opened,
    mutateWith: (_key: Uint8Array, command: Command, done: (error: Error) => void) =>
      void trims.push({ command: command as TrimCommand, done }),
  })
  feed.open()
  for (const sequence of [1, 2, 3]) feed.grown(fresh(sequence))
  await until(() => expect(client.seen).toEqual(['1', '2', '3']))
  feed.acknowledge(1)
  feed.tick()
  for (const sequence of [2, 3]) feed.acknowledge(sequence)
  feed.close()
  trims[0]!.done(new Error('unreachable'))
  expect(trims.map(({ command }) => [command.ranges, command.floor])).toEqual([
    [[1, 1], 2],
    [[2, 3], 1],
  ])
})

test('the feed reports which trim covers its acknowledgements, and which trim is committed', async () => {
  const opened = { type: 'feed', head: 1, tail: 0, window: 64, sentUpTo: 0, messagesMax: 1_000, queueQos0: false }
  const trims: (() => void)[] = []
  const { feed, client } = feedOn({
    query: async () => opened,
    mutateWith: (_key: Uint8Array, _command: Command, done: (error: null, response: Response) => void) =>
      void trims.push(() => done(null, { type: 'trimmed', droppedTo: 0 })),
  })
  feed.open()
  for (const sequence of [1, 2]) feed.grown(fresh(sequence))
  await until(() => expect(client.seen).toEqual(['1', '2']))
  expect([feed.nextTrim, feed.trimmed]).toEqual([0, 0])
  feed.acknowledge(1)
  expect(feed.nextTrim).toBe(1)
  feed.tick()
  feed.acknowledge(2)
  expect([feed.nextTrim, feed.trimmed]).toEqual([2, 0])
  trims[0]!()
  expect(feed.trimmed).toBe(1)
})

test('late entries of an earlier session are not sent, and do not hide entries of this one', async () => {
  const open: InboxQueryResult = {
    type: 'feed',
    head: 1,
    tail: 0,
    window: 64,
    sentUpTo: 0,
    messagesMax: 1_000,
    queueQos0: false,
  }
  const { feed, client } = feedOn({ query: async () => open })
  feed.open()
  const old = fresh(1)
  feed.grown({ ...old, incarnation: owner.incarnation - 1, entry: { ...old.entry, message: message('old') } })
  feed.grown({ ...fresh(1), incarnation: owner.incarnation })
  await until(() => expect(client.seen).toEqual(['1']))
})

test.each([
  ['the local replica applies the attach', (feed: SessionFeed) => feed.attachApplied(), true],
  ['the next tick, and then queries the leader', (feed: SessionFeed) => feed.tick(), false],
])('a new feed on a lagging replica waits until %s', async (_name, endWait, isLocal) => {
  const reads: boolean[] = []
  const state = { type: 'feed', head: 1, tail: 0, window: 64, sentUpTo: 0, messagesMax: 1_000, queueQos0: false }
  const query = async (_key: Uint8Array, _query: Query, { here }: { here: boolean }) =>
    reads.push(here) === 1 ? 'conflict' : state
  const { feed } = feedOn({ query })
  feed.open()
  await new Promise(setImmediate)
  expect([reads, feed.isOpen]).toEqual([[true], false])
  endWait(feed)
  await until(() => expect(feed.isOpen).toBe(true))
  feed.tick()
  expect(reads).toEqual([true, isLocal])
})
