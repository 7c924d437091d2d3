import { expect, test } from 'vitest'
import { seededRandom } from '../../../../src/base/time/clock.ts'
import {
  FeedUpdateWriter,
  readFeedUpdates,
  readWatchRequests,
  type WatchRequest,
  WatchRequestWriter,
} from '../../../../src/inbox/feed/remote/codec.ts'
import type { FeedEntry } from '../../../../src/inbox/index.ts'
import { message } from '../harness.ts'

const NAME = Buffer.from('acme\0böse\0').toString('latin1')

const entry = (sequence: number, of = message('x'), fields: Partial<FeedEntry> = {}): FeedEntry => ({
  sequence,
  packetId: 1 + (sequence % 32_767),
  qos: 1,
  dup: false,
  released: false,
  message: of,
  retain: false,
  standing: false,
  subscriptionIds: [],
  ...fields,
})

test('watch requests round-trip', () => {
  const requests: WatchRequest[] = [
    { type: 'watch', name: NAME, connection: '' },
    { type: 'watch', name: NAME, connection: 'n1/7' },
    { type: 'limit', name: NAME, upTo: 2 ** 40 },
    { type: 'unwatch', name: NAME, connection: '' },
    {
      type: 'pass',
      name: NAME,
      incarnation: 2 ** 45,
      hops: 1,
      retain: true,
      subscriptionIds: [1, 300],
      message: message('payload', { qos: 0, properties: Buffer.from([1, 2]) }),
    },
  ]
  const writer = new WatchRequestWriter()
  expect(writer.length).toBe(0)
  for (const request of requests) writer.write(77, request)
  const read = readWatchRequests(writer.finish())
  expect(read).toEqual({ stream: 77, requests })
  expect(writer.length).toBe(0)
})

test('updates round-trip, and a shared payload is encoded once', () => {
  const big = message('y'.repeat(1_000))
  const writer = new FeedUpdateWriter()
  writer.watch('watching', NAME, 'n1/7')
  writer.watch('lost', NAME, '')
  writer.tail(NAME, 9, 12)
  writer.grown(NAME, entry(40_000, big), 12)
  writer.grown(`${NAME}2`, entry(3, big), 12)
  writer.grown(NAME, entry(40_001, big, { qos: 2, subscriptionIds: [5] }), 12)
  writer.assigned(NAME, 'm', 'n1/7', entry(4, big, { packetId: 0 }))
  writer.attached(NAME, 12, 'n2/1', 4)
  writer.ended(NAME, 12, 'removed')
  const bytes = writer.finish()
  expect(bytes.length).toBeLessThan(3_600)
  const bytesOf = (updates: ReturnType<typeof readFeedUpdates>[number]) =>
    updates.type === 'grown' ? updates.bytes : 0
  const updates = readFeedUpdates(bytes)
  expect(updates.map(bytesOf).map((count) => count > 1_000)).toEqual([
    false,
    false,
    false,
    true,
    true,
    true,
    false,
    false,
    false,
  ])
  expect(updates).toEqual([
    { type: 'watching', name: NAME, connection: 'n1/7' },
    { type: 'lost', name: NAME, connection: '' },
    { type: 'tail', incarnation: 12, name: NAME, sequence: 9 },
    { type: 'grown', incarnation: 12, name: NAME, entry: entry(40_000, big), bytes: expect.any(Number) },
    { type: 'grown', incarnation: 12, name: `${NAME}2`, entry: entry(3, big), bytes: expect.any(Number) },
    {
      type: 'grown',
      incarnation: 12,
      name: NAME,
      bytes: expect.any(Number),
      entry: entry(40_001, big, { qos: 2, subscriptionIds: [5] }),
    },
    { type: 'assigned', name: NAME, member: 'm', connection: 'n1/7', entry: entry(4, big, { packetId: 0 }) },
    { type: 'attached', name: NAME, incarnation: 12, connection: 'n2/1', attachment: 4 },
    { type: 'ended', name: NAME, incarnation: 12, reason: 'removed' },
  ])
})

test('an empty chunk is valid', () => {
  expect(readFeedUpdates(new FeedUpdateWriter().finish())).toEqual([])
})

test('corrupt bytes only cause an exception', () => {
  const writer = new FeedUpdateWriter()
  writer.grown(NAME, entry(1), 12)
  writer.assigned(NAME, 'm', 'c', entry(2))
  writer.ended(NAME, 1, 'expired')
  const requests = new WatchRequestWriter()
  requests.write(1, { type: 'watch', name: NAME, connection: 'c' })
  requests.write(1, {
    type: 'pass',
    name: NAME,
    incarnation: 1,
    hops: 0,
    retain: false,
    subscriptionIds: [9],
    message: message('p'),
  })
  const random = seededRandom(7)
  for (const [whole, read] of [
    [writer.finish(), readFeedUpdates],
    [requests.finish(), readWatchRequests],
  ] as const) {
    let refused = 0
    for (let i = 0; i < 2_000; i++) {
      const bytes = Buffer.from(whole)
      for (let flips = random.below(4); flips >= 0; flips--) bytes[random.below(bytes.length)] = random.below(256)
      try {
        read(bytes.subarray(0, random.below(bytes.length + 1)))
      } catch (error) {
        refused++
        expect(error).toMatchObject({ code: 'STORAGE_FAILED' })
      }
    }
    expect(refused).toBeGreaterThan(500)
  }
})
