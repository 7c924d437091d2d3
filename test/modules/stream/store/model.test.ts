import { expect, test } from 'vitest'
import { seededRandom } from '../../../../src/base/time/clock.ts'
import { topicMatches } from '../../../../src/domain/topic.ts'
import type { StreamRecord } from '../../../../src/stream/contract.ts'
import { segmentMsMax } from '../../../../src/stream/store/retention.ts'
import { partitionName, segmentKey } from '../../../../src/stream/store/schema.ts'
import { RUNS_LONG_TESTS } from '../../../suite/long.ts'
import { messageOf, STREAM, StoreHarness } from './harness.ts'

/** `STORE_SEEDS=500` runs more seeds. */
const SEEDS = Array.from({ length: Number(process.env.STORE_SEEDS ?? (RUNS_LONG_TESTS ? 9 : 3)) }, (_, at) => at + 1)
const LONG = `a/${'x'.repeat(253)}`
const TOPICS = [
  'a',
  'a/',
  'a/1',
  'a/1/t',
  'a/10',
  'a/2/t',
  'ab',
  '/',
  '$sys/a',
  'é/😀',
  `${LONG}😀/1`,
  `${LONG}😁/2`,
  `${LONG}y/1`,
]
const FILTERS = [
  null,
  '#',
  '+/1',
  'a/#',
  'a/+',
  'a/1/#',
  'a/+/t',
  '/#',
  '$sys/#',
  'é/+',
  'many/#',
  `${LONG}😀/#`,
  ...TOPICS,
]

interface Row {
  offset: number
  timeMs: number
  topic: string
  payload: string
}

function rowOf({ offset, timeMs, message }: StreamRecord): Row {
  return { offset, timeMs, topic: message.topic, payload: Buffer.from(message.payload).toString() }
}

const selects = (filter: string | null, { topic }: Row) => filter === null || topicMatches(filter, topic)

/** Applies random operations to the store and to a list of records per partition, and compares them. */
class Model {
  readonly it = new StoreHarness()
  readonly random
  readonly stream
  readonly partitions = [0, 1].map(() => ({ rows: [] as Row[], nextOffset: 0, numbers: new Set<number>() }))

  constructor(seed: number) {
    this.random = seededRandom(seed)
    const retention = [
      { retentionBytes: 100_000, retentionMs: 600_000 },
      { retentionBytes: 2 ** 30, retentionMs: 8_000 },
      { retentionBytes: 2 ** 30, retentionMs: 2 ** 30 },
    ][seed % 3]!
    this.stream = { ...STREAM, ...retention, partitions: 2 }
  }

  pick<Item>(items: readonly Item[]): Item {
    return items[this.random.below(items.length)]!
  }

  async append(partition: number): Promise<void> {
    const model = this.partitions[partition]!
    const isWide = this.random.below(25) === 0
    const outcomes = Array.from({ length: isWide ? 200 : 1 + this.random.below(12) }, async (_, at) => {
      const topic = isWide ? `many/${at}` : this.pick(TOPICS)
      const payload = `${model.nextOffset}`.padEnd(this.pick([0, 0, 10, 300, isWide ? 0 : 5_000]), '.')
      const number = this.random.below(8) === 0 ? this.random.below(300) : null
      const isNew = number === null || !model.numbers.has(number)
      if (number !== null) model.numbers.add(number)
      if (isNew) model.rows.push({ offset: model.nextOffset++, timeMs: this.it.nowMs, topic, payload })
      const dedup = number === null ? null : { publisher: `p${number % 3}`, number }
      const outcome = await this.it.append(messageOf(topic, payload), dedup, partition, this.stream)
      expect(outcome).toBe(isNew ? 'recorded' : 'repeated')
    })
    await Promise.all(outcomes)
  }

  async purge(): Promise<void> {
    const time = () => this.pick([null, this.it.nowMs - this.random.below(6_000)])
    const purge = { filter: this.pick(FILTERS), fromMs: time(), toMs: time() }
    let purged = 0
    let next: string | null = null
    do {
      const step = await this.it.store.purge(this.stream, purge, next)
      purged += step.purged
      next = step.next
    } while (next !== null)
    for (const model of this.partitions) {
      const isInSpan = ({ timeMs }: Row) => timeMs >= (purge.fromMs ?? 0) && timeMs < (purge.toMs ?? 2 ** 50)
      const kept = model.rows.filter((row) => !(isInSpan(row) && selects(purge.filter, row)))
      purged -= model.rows.length - kept.length
      model.rows = kept
    }
    expect(purged).toBe(0)
  }

  reshape(partition: number): void {
    const { it, random } = this
    const ahead = segmentKey(partitionName(STREAM, partition), it.head(partition)!.nextSegment + random.below(3))
    if (it.cuts.length > random.below(12)) it.cuts.splice(random.below(it.cuts.length), 1)
    else it.split(random.below(4) === 0 ? ahead : this.pick(it.rows()).key)
  }

  /** Checks what the retention has deleted, and removes it from the model. */
  async expire(partition: number): Promise<void> {
    const { it, stream } = this
    const before = it.head(partition)!
    await it.expire(partition)
    const model = this.partitions[partition]!
    const status = (await it.store.status(stream))[partition]!
    const lastGone = model.rows.findLast(({ offset }) => offset < status.firstOffset)
    model.rows = model.rows.filter(({ offset }) => offset >= status.firstOffset)
    const isTooYoung = lastGone !== undefined && lastGone.timeMs > it.nowMs - stream.retentionMs
    if (isTooYoung) expect(status.bytes).toBeGreaterThan(before.retentionBytes - 6_000)
    expect(status.bytes).toBeLessThanOrEqual(before.retentionBytes)
    expect(it.nowMs - (status.oldestMs ?? it.nowMs)).toBeLessThanOrEqual(stream.retentionMs + segmentMsMax(before))
    expect(status).toMatchObject({
      nextOffset: model.nextOffset,
      messages: model.rows.length,
      oldestMs: model.rows[0]?.timeMs ?? null,
      newestMs: model.rows.at(-1)?.timeMs ?? null,
    })
  }

  async read(partition: number): Promise<void> {
    const { rows, nextOffset } = this.partitions[partition]!
    const offset = () => this.random.below(nextOffset + 3)
    const read = {
      filter: this.pick(FILTERS),
      start: this.pick([0, offset()]),
      end: this.pick([null, offset()]),
      reverse: this.pick([true, false]),
      messagesMax: this.pick([7, 50, 1_000]),
      bytesMax: this.pick([3_000, 1e6]),
    }
    const isInSpan = ({ offset }: Row) => offset >= read.start && offset < (read.end ?? nextOffset)
    const expected = rows.filter((row) => isInSpan(row) && selects(read.filter, row))
    const found = (await this.it.readAll(read, partition, this.stream)).map(rowOf)
    expect(found, JSON.stringify(read)).toEqual(read.reverse ? expected.reverse() : expected)
    const timeMs = this.it.nowMs - this.random.below(10_000)
    const first = rows.find((row) => row.timeMs >= timeMs)?.offset ?? nextOffset
    expect(await this.it.store.seek(this.stream, partition, timeMs)).toBe(first)
  }
}

test.each(SEEDS)('seed %i: the store matches a model through splits, merges, purges and expiry', async (seed) => {
  const model = new Model(seed)
  const { it, random, stream } = model
  await it.store.configure(stream)
  for (let step = 0; step < 300; step++) {
    it.nowMs += model.pick([0, 1, 50, 300])
    const partition = random.below(2)
    for (const each of [0, 1]) await model.expire(each)
    const choice = random.below(100)
    if (choice < 50) await model.append(partition)
    else if (choice < 60) model.reshape(partition)
    else if (choice < 63) await model.purge()
    else await model.read(partition)
    if (step % 50 === 49) expect(it.damage()).toEqual([])
  }
  await it.store.remove(stream)
  it.nowMs += 3_600_000
  for (const partition of [0, 1]) await it.expire(partition)
  expect(it.rows()).toEqual([])
})
