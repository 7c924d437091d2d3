import { expect, test } from 'vitest'
import { referenceTo, SHARED_PREFIX, sharedIdOf, sharedKeyOf } from '../../../../src/kv/engine/disk/value-dedup.ts'
import { ValueGc, type ValueGcSource } from '../../../../src/kv/engine/rocksdb/value-gc.ts'

const VALUE_BYTES = 16 * 1024
const VALUES_PER_MS = 2
/** Only the newest values have references. */
const LIVE = 1_000

/** Runs a collector on a simulated database and clock. In each turn of the event loop, clients write for `turnMs`. */
async function simulate(turns: number, turnMs: number, readMs: (read: number) => number) {
  const seen = { restMsMax: 0, valuesMax: 0, reads: 0 }
  const timers: { atMs: number; fire(): void }[] = []
  let [nowMs, first, last] = [0, 1, 0]
  const gc = new ValueGc({
    binding: {
      db_get_latest_sequence: () => 0,
      iterator_init: (_: unknown, { gte, values }: { gte: Uint8Array; values: boolean }) => ({
        id: Math.max(first, values ? last - LIVE + 1 : 0, gte.length > SHARED_PREFIX.length ? sharedIdOf(gte) + 1 : 0),
      }),
      iterator_nextv_sync: (at: { id: number }, count: number) => {
        nowMs += readMs(seen.reads++)
        const rows: Uint8Array[] = []
        while (at.id <= last && rows.length < 2 * count) {
          const reference = referenceTo(at.id++, VALUE_BYTES, 0)
          rows.push(sharedKeyOf(reference), reference)
        }
        return { rows, finished: at.id > last }
      },
      iterator_close: () => {},
    },
    column: () => null,
    remove: async (keys: Uint8Array[]) => {
      first += keys.length
    },
    openCursors: () => () => true,
    clock: {
      monotonic: () => nowMs,
      after: (ms: number, fire: () => void) => {
        seen.restMsMax = Math.max(seen.restMsMax, ms)
        timers.push({ atMs: nowMs + ms, fire })
        return () => {}
      },
    },
  } as unknown as ValueGcSource)
  for (let turn = 0; turn < turns; turn++) {
    nowMs += turnMs
    for (let i = 0; i < VALUES_PER_MS * turnMs; i++) last = gc.add(0, VALUE_BYTES)
    gc.onWritten(last)
    if (timers[0] !== undefined && timers[0].atMs <= nowMs) timers.shift()!.fire()
    await Promise.resolve()
    seen.valuesMax = Math.max(seen.valuesMax, last - first + 1)
  }
  return seen
}

test.each<[string, number, (read: number) => number]>([
  ['short turns', 1, () => 0.5],
  ['a saturated event loop', 50, () => 0.5],
  ['a disk that takes 30 ms for every read', 5, () => 30],
  ['one read that stalls for an hour while marking', 5, (read) => (read === 2 ? 3_600_000 : 0.5)],
  ['one read that stalls for an hour while sweeping', 5, (read) => (read === 12 ? 3_600_000 : 0.5)],
])('garbage collection keeps up with 60,000 values, with %s', async (_name, turnMs, readMs) => {
  const { valuesMax, restMsMax } = await simulate(30_000 / turnMs, turnMs, readMs)
  // A collection starts at 4,096 values plus twice the live ones.
  expect(valuesMax).toBeGreaterThan(4_096)
  expect(valuesMax).toBeLessThan(8_000)
  expect(restMsMax).toBeLessThanOrEqual(25)
})
