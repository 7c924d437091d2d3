/** Queues and streams share a node's read budget, and stalled consumers of one kind leave the other its read-ahead. */
import { expect, test, vi } from 'vitest'
import type { TenantId } from '../../../src/domain/ids.ts'
import { ReadBudget } from '../../../src/kv/flow/read-budget.ts'
import { ConsumerTrial } from './consumer-trial.ts'
import { TENANT } from './scripted-client.ts'

const BUDGET_BYTES = 8 * 1024 * 1024
const COUNT = 300
const APART_MS = 10
const STALLED = Array.from({ length: 24 }, (_, at) => `stalled${at}`)

const filterOf = (kind: string, topic: string) => (kind === 'queue' ? topic : `$stream/${topic}@earliest`)

/** Finds the budget of the consumers' node through a stream reader there, and makes it small. */
async function shrinkBudget(trial: ConsumerTrial): Promise<ReadBudget> {
  const spy = vi.spyOn(ReadBudget.prototype, 'streamBytesMax', 'get')
  const probe = await trial.connect('probe', { filter: filterOf('stream', 'data'), clean: true })
  await trial.it.world.runUntil(() => spy.mock.contexts.length > 0)
  await probe.stop()
  const budget = spy.mock.contexts[0] as ReadBudget
  spy.mockRestore()
  return Object.assign(budget, { bytesMax: BUDGET_BYTES })
}

test.each([
  ['stream', 'queue'],
  ['queue', 'stream'],
] as const)('stalled consumers of a %s do not starve that of a %s', async (stalledKind, fastKind) => {
  const trial = await ConsumerTrial.start(APART_MS)
  const { catalog } = trial.leader.node!.dataPlane.parts.streams
  for (const name of ['data', 'images']) {
    const stream = { name, filters: [name], retentionMs: 3_600_000, retentionBytes: 1 << 28, partitions: 1 }
    await trial.it.world.resolve(catalog.create({ tenant: TENANT as TenantId, ...stream }))
  }
  const budget = await shrinkBudget(trial)
  const stalled = { filter: filterOf(stalledKind, 'images'), window: 1, omits: () => true }
  const fast = { filter: filterOf(fastKind, 'data'), window: 1 }
  if (fastKind === 'queue') await trial.register('fast', fast)
  await trial.publish(COUNT, 4_000, { bytes: 1_000 })
  const connectStalled = async () => {
    for (const id of STALLED) await trial.connect(id, stalled)
  }
  // Queues buffer new messages, while stream readers have their own copies only of stored ones.
  if (stalledKind === 'queue') await connectStalled()
  await trial.publish(4, 100, { bytes: 400_000, topicOf: () => 'images' })
  if (stalledKind === 'stream') await connectStalled()
  await trial.wait(200)

  const consumer = await trial.connect('fast', fast)
  // Without read-ahead, each message would take a round trip.
  expect(await trial.msUntil(COUNT)).toBeLessThan((COUNT / 10) * 2 * APART_MS)
  expect(consumer.done).toHaveLength(COUNT)
  expect(budget[`${stalledKind}Bytes`]).toBeGreaterThan(BUDGET_BYTES / 4)
  expect(budget.queueBytes + budget.streamBytes).toBeLessThanOrEqual(BUDGET_BYTES)
})

test.each([
  [0, 60],
  [30, 60],
  [45, 45],
  [60, 30],
  [200, 30],
])('if one kind holds %i of 90 bytes, the other may hold %i', (held, left) => {
  expect(Object.assign(new ReadBudget(90), { queueBytes: held }).streamBytesMax).toBe(left)
  expect(Object.assign(new ReadBudget(90), { streamBytes: held }).queueBytesMax).toBe(left)
})
