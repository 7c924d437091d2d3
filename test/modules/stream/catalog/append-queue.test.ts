import { expect, test } from 'vitest'
import type { BrokerError } from '../../../../src/base/errors.ts'
import type { TenantId } from '../../../../src/domain/ids.ts'
import { AppendQueue } from '../../../../src/stream/catalog/append-queue.ts'
import type { StreamStore } from '../../../../src/stream/contract.ts'
import { messageOf } from '../store/harness.ts'

const MIB = Buffer.alloc(2 ** 20)
const range = (length: number) => Array.from({ length }, (_, i) => i)

function setUp() {
  const sent: { topic: string; done: Parameters<StreamStore['append']>[3] }[] = []
  const rangeByStream = new Map<string, string>()
  const queue = new AppendQueue({
    append: (_stream, _partition, { message }, done) => void sent.push({ topic: message.topic, done }),
    rangeOf: ({ id }) => rangeByStream.get(id) ?? 'r1',
  })
  const outcomes: string[] = []
  const publish = (tenant: string, topic: string, streams = [`${tenant}-s`]) => {
    const entry = { message: { ...messageOf(topic), payload: MIB }, dedup: null }
    for (const id of streams) {
      queue.append({ tenant: tenant as TenantId, id, partitions: 1 }, 0, entry, (error, outcome) => {
        outcomes.push(`${topic} ${(error as BrokerError | null)?.code ?? outcome}`)
      })
    }
  }
  const commitAll = () => {
    while (sent.length > 0) sent.shift()!.done(null, 'recorded')
  }
  return { sent, outcomes, publish, commitAll, rangeByStream }
}

test("another tenant waits behind only 4 MiB of a message's 100 copies, and all of them are recorded", () => {
  const { sent, outcomes, publish, commitAll } = setUp()
  publish(
    'noisy',
    'big',
    range(100).map((i) => `s${i}-`),
  )
  publish('quiet', 'small')
  expect(sent.map(({ topic }) => topic)).toEqual(['big', 'big', 'big', 'big', 'small'])
  commitAll()
  expect(outcomes.filter((outcome) => outcome === 'big recorded')).toHaveLength(100)
})

test('a partition stays in order when its range splits, and a stalled range holds up no other', () => {
  const { sent, outcomes, publish, commitAll, rangeByStream } = setUp()
  for (const i of range(6)) publish('acme', `m${i}`)
  rangeByStream.set('acme-s', 'r2').set('other', 'r2')
  publish('acme', 'm6')
  publish('acme', 'elsewhere', ['other'])
  expect(sent.map(({ topic }) => topic)).toEqual(['m0', 'm1', 'm2', 'm3', 'elsewhere'])
  commitAll()
  expect(outcomes.filter((outcome) => outcome.startsWith('m'))).toEqual(range(7).map((i) => `m${i} recorded`))
})

test('waiting appends fail with an earlier one, and their number is bounded', () => {
  const { sent, outcomes, publish, commitAll } = setUp()
  for (const i of range(4 + 64 + 1)) publish('acme', `m${i}`)
  expect(outcomes.splice(0)).toEqual(['m68 OVERLOADED'])
  for (const { done } of sent.splice(0)) done(Object.assign(new Error(), { code: 'NO_QUORUM' }), null)
  expect(outcomes.splice(0).sort()).toEqual(
    range(68)
      .map((i) => `m${i} NO_QUORUM`)
      .sort(),
  )
  publish('acme', 'again')
  commitAll()
  expect(outcomes).toEqual(['again recorded'])
})
