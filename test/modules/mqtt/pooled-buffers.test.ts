/** What waits or is cached must keep only its own bytes alive, and not a pool of Node's. */

import { expect, test, vi } from 'vitest'
import { parseStoredPassword } from '../../../src/auth/password-formats.ts'
import type { Dist } from '../../../src/dist/index.ts'
import { DEFAULT_TENANT } from '../../../src/domain/ids.ts'
import { QueueCursor } from '../../../src/inbox/feed/core/queue-cursor.ts'
import { SessionBuffer } from '../../../src/inbox/feed/core/session-buffer.ts'
import { decodeEntry, encodeEntry } from '../../../src/inbox/queue/store/queue-entry-codec.ts'
import { RepeatFilter } from '../../../src/inbox/repeat-filter.ts'
import { ReadBudget } from '../../../src/kv/flow/read-budget.ts'
import { FRAME_MORE, FRAME_READY, FrameReader } from '../../../src/mqtt/codec/index.ts'
import { BatchWriter, topicBlock } from '../../../src/mqtt/forward/batch-writer.ts'
import { ByteCache } from '../../../src/mqtt/forward/byte-cache.ts'
import { Receiver } from '../../../src/mqtt/forward/receiver.ts'
import { LocalTable } from '../../../src/mqtt/index.ts'
import { TrafficCounters } from '../../../src/mqtt/metrics/traffic-counters.ts'
import { toTarget } from '../../../src/mqtt/routing/clean/subscriber.ts'
import { Publication } from '../../../src/mqtt/routing/publication.ts'
import { Outbound } from '../../../src/mqtt/session/outbound.ts'
import { backingBytes, pooled } from '../../support/backing-bytes.ts'
import { bytes } from './codec/bytes.ts'
import { unlimitedAccount } from './memory/accounts.ts'
import { FakeTarget } from './session/fake-target.ts'
import { messageOf } from './session/values.ts'

const COUNT = 50
const OPTIONS = { qos: 1, noLocal: false, retainAsPublished: false, subscriptionId: 0 } as const
const GROUP = { tenant: DEFAULT_TENANT, group: 'g', filter: '#', ordered: false }

function outboundOf(clientReceiveMaximum: number): Outbound {
  return new Outbound({
    memory: unlimitedAccount(),
    repeats: new RepeatFilter(),
    tenant: DEFAULT_TENANT,
    traffic: new TrafficCounters(),
    version: 5,
    clientReceiveMaximum,
    clientPacketBytesMax: 1_000,
    clientTopicAliasMax: 0,
    persistent: false,
    waitingBytesMax: 100_000,
    queueBytesMax: 100_000,
    nowMs: () => 0,
    dropped: () => {},
    target: new FakeTarget(5),
  })
}

test.each([20, 200])('clean subscribers share one copy of a queued or unacknowledged message of %i bytes', (length) => {
  const subscribers = [outboundOf(1), outboundOf(1), outboundOf(COUNT)]
  const properties = bytes('01 00')
  for (let i = 0; i < COUNT; i++) {
    const publication = new Publication()
    publication.fromMessage(
      messageOf({ qos: 1, payload: pooled(Buffer.alloc(length)), properties: pooled(properties) }),
    )
    for (const each of subscribers) each.deliver(publication, toTarget(null as never, OPTIONS, GROUP))
  }
  const kept = subscribers.flatMap((each) => each.unfinished())
  expect(kept).toHaveLength(3 * COUNT)
  expect(backingBytes(kept.flatMap(({ message }) => [message.payload, message.properties]))).toBe(COUNT * (length + 2))
})

test('a cached topic from another node has its own bytes', () => {
  const keep = vi.spyOn(ByteCache.prototype, 'keep')
  const table = new LocalTable({} as Dist, 'n1', 1)
  const matchOf = () => ({ alive: true })
  const receiver = new Receiver({ node: 'n1', table, matchOf, nowMs: () => 0, dropped: () => {}, redeliver: () => {} })
  const writer = new BatchWriter(1, 60_000)
  const publication = new Publication()
  publication.fromMessage(messageOf({ topic: 'a/b' }))
  const block = topicBlock({ tenant: 't', topic: 'a/b', filters: ['#'], group: null })
  writer.add({ block, batch: 0, number: 0 }, publication)
  receiver.received('n2', writer.take())
  const cached = keep.mock.calls.flatMap((call) => (call[3] as { topicBytes?: Uint8Array }).topicBytes ?? [])
  keep.mockRestore()
  expect(backingBytes(cached)).toBe(3)
})

test("a feed copies only the entries behind its consumer's window", () => {
  const buffer = new SessionBuffer(new ReadBudget())
  const value = encodeEntry(messageOf({ payload: Buffer.alloc(20) }), { qos: 1, retain: false, subscriptionIds: [] })
  const entries = Array.from({ length: COUNT }, (_, i) => decodeEntry(i + 1, 0, false, pooled(value)))
  for (const entry of entries) buffer.offer({ entry, bytes: value.length }, 2, false)
  expect(backingBytes(entries.map(({ message }) => message!.payload))).toBe(2 * 64 * 1024 + (COUNT - 2) * 20)
})

test.each([
  { entry: 'that it sends next', sequence: 1, window: 8, hasCredit: true, isCopied: false },
  { entry: 'for a client without credit', sequence: 1, window: 8, hasCredit: false, isCopied: true },
  { entry: 'behind unread ones', sequence: 2, window: 8, hasCredit: true, isCopied: true },
  { entry: 'beyond the committed window', sequence: 1, window: 0, hasCredit: true, isCopied: true },
])("a slow consumer's feed and an entry $entry: copied is $isCopied", ({ sequence, window, hasCredit, isCopied }) => {
  const cursor = new QueueCursor(new ReadBudget())
  cursor.extend(window, 0)
  const value = encodeEntry(messageOf({ payload: Buffer.alloc(20) }), { qos: 1, retain: false, subscriptionIds: [] })
  const entry = decodeEntry(sequence, 0, false, pooled(value))
  cursor.appended({ entry, bytes: value.length }, 0, hasCredit)
  expect(backingBytes([entry.message!.payload])).toBe(isCopied ? 20 : 64 * 1024)
})

test('an incomplete frame and the unread input of a paused connection have their own memory', () => {
  const reader = new FrameReader(100)
  reader.push(bytes('40 02 00'))
  expect(reader.next()).toBe(FRAME_MORE)
  reader.push(bytes('01 40 02 00 02'))
  expect([reader.next(), backingBytes([reader.buffer])]).toEqual([FRAME_READY, 4])
  reader.retain()
  expect([reader.next(), backingBytes([reader.buffer])]).toEqual([FRAME_READY, 4])
})

test('a parsed password hash, which caches keep, has its own memory', () => {
  const { salt, hash } = parseStoredPassword(`$7$101$${'A'.repeat(16)}$${'A'.repeat(32)}`)!
  expect(backingBytes([salt, hash])).toBe(12 + 24)
})
