import { expect, test } from 'vitest'
import type { Dist } from '../../../../src/dist/index.ts'
import type { TenantId } from '../../../../src/domain/ids.ts'
import { BatchWriter, topicBlock } from '../../../../src/mqtt/forward/batch-writer.ts'
import { Receiver } from '../../../../src/mqtt/forward/receiver.ts'
import { LocalTable } from '../../../../src/mqtt/index.ts'
import type { Subscriber } from '../../../../src/mqtt/routing/clean/subscriber.ts'
import { Publication } from '../../../../src/mqtt/routing/publication.ts'
import { messageOf } from '../session/values.ts'

const SUBSCRIBERS = 60_000

test('subscriber lists are cached by topic, up to a byte limit', () => {
  const dist = { touch() {}, changeWith: (_: unknown, done: (error: null) => void) => done(null) }
  const table = new LocalTable(dist as unknown as Dist, 'n1', 1)
  const options = { qos: 1, noLocal: false, retainAsPublished: false, subscriptionId: 0 } as const
  for (let i = 0; i < SUBSCRIBERS; i++) {
    const subscriber = { version: 5, clientId: `${i}`, deliver() {} } as unknown as Subscriber
    table.subscribe('t' as TenantId, '#', subscriber, options, () => {})
  }
  let found = 0
  const matchOf = () => {
    found++
    return { alive: true }
  }
  const receiver = new Receiver({ node: 'n1', table, matchOf, nowMs: () => 0, dropped: () => {}, redeliver: () => {} })
  const publish = (topic: string) => {
    const writer = new BatchWriter(1, 60_000)
    const publication = new Publication()
    publication.fromMessage(messageOf({ topic, qos: 1 }))
    const block = topicBlock({ tenant: 't', topic, filters: ['#'], group: null })
    writer.add({ block, batch: 0, number: 0 }, publication)
    receiver.received('n2', writer.take())
  }
  // Each list takes about 6.6 MB of the 64 MiB limit.
  for (let i = 0; i < 10; i++) publish(`t/${i}`)
  for (let i = 0; i < 10; i++) publish(`t/${i}`)
  expect(found).toBe(10)
  publish('t/10')
  publish('t/0')
  expect(found).toBe(12)
  expect(receiver.delivered).toBe(22 * SUBSCRIBERS)
})
