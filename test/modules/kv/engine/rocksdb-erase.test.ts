/** Erased values leave RocksDB's files. The values are random, so compression does not hide them from a search. */
import { randomBytes } from 'node:crypto'
import { mkdtempSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { describe, test } from 'vitest'
import type { Family, Write } from '../../../../src/kv/engine/engine.ts'
import { RocksEngine } from '../../../../src/kv/engine/rocksdb/engine.ts'
import { until } from '../../../support/wait.ts'
import { MEMORY, SMALL } from './disk-engine.ts'
import { filesWith } from './search-files.ts'

const key = (n: number) => Buffer.from(`k${String(n).padStart(7, '0')}`)
const span = (from: number, to: number) => ({ start: key(from), end: key(to) })

/** Fills several levels of the stream family. The marked values also pass through the Raft log. */
async function setUp(
  marked: readonly number[],
  onTestFinished: (cleanUp: () => Promise<void>) => void,
  hasBulkQueues = false,
) {
  const path = mkdtempSync(join(MEMORY, 'flockmq-engine-'))
  const open = () => RocksEngine.open({ path, tuning: { ...SMALL, hasBulkQueues } })
  let engine = await open()
  onTestFinished(async () => {
    await engine.close()
    rmSync(path, { recursive: true })
  })
  const write = (family: Family, ...writes: Write[]) =>
    engine.write({ writes: writes.map((write) => ({ family, write })), sync: false })
  const values = Array.from({ length: 1_500 }, () => randomBytes(8_000))
  for (const [n, value] of values.entries()) {
    if (marked.includes(n)) await write('raft', { type: 'put', key: key(n), value })
    await write('stream', { type: 'put', key: key(n), value })
  }
  const restart = async () => {
    await engine.close()
    engine = await open()
    await write('meta', { type: 'put', key: key(0), value: key(0) })
  }
  await restart()
  await write('raft', ...marked.map((n): Write => ({ type: 'delete', key: key(n) })))
  return {
    path,
    write,
    get: (family: Family, n: number) => engine.get(family, key(n)),
    sharedBytes: () => engine.shared().bytes,
    restart,
    found: () => marked.filter((n) => filesWith(path, values[n]!.subarray(4_000, 4_032)).length > 0),
    changed: () => [...values.keys()].filter((n) => !values[n]!.equals(engine.get('stream', key(n)) ?? key(0))),
  }
}

describe.concurrent('erasing', () => {
  test('single values in old and new files, across a restart', async ({ expect, onTestFinished }) => {
    const marked = [0, 700, 1_499]
    const { write, restart, found, changed } = await setUp(marked, onTestFinished)
    await write(
      'stream',
      { type: 'delete', key: key(0), erases: span(0, 1) },
      { type: 'put', key: key(700), value: key(1), erases: span(690, 710) },
      { type: 'delete', key: key(1_499), erases: span(1_499, 1_500) },
    )
    await restart()
    expect(found()).toEqual(marked)
    await until(async () => expect(await found()).toEqual([]))
    expect(changed()).toEqual(marked)
  })

  test('a small key range, and what had expired before, during other writes', async ({ expect, onTestFinished }) => {
    const marked = [100, 500, 529]
    const { write, found, changed } = await setUp(marked, onTestFinished)
    await write('stream', { type: 'deleteRange', ...span(100, 101), expiredBytes: 8_000 })
    await write('stream', { type: 'deleteRange', ...span(500, 530) })
    expect(found()).toEqual(marked)
    let next = 2_000
    const timer = setInterval(
      () => void write('stream', { type: 'put', key: key(next++), value: randomBytes(4_000) }),
      20,
    )
    try {
      await until(async () => expect(await found()).toEqual([]))
    } finally {
      clearInterval(timer)
    }
    expect(changed()).toEqual([100, ...Array.from({ length: 30 }, (_, i) => 500 + i)])
  })

  test.for([false, true])(
    'queued messages, also those that were shared or deleted earlier (bulk queues: %s)',
    { tags: 'long', timeout: 600_000 },
    async (isBulk, { expect, onTestFinished }) => {
      const { path, write, get, restart, sharedBytes } = await setUp([], onTestFinished, isBulk)
      const [queued, delivered, shared, kept] = [randomBytes(512), randomBytes(512), randomBytes(512), randomBytes(512)]
      const put = (from: number, count: number, value: () => Buffer) =>
        write(
          'inbox',
          ...Array.from({ length: count }, (_, i): Write => ({ type: 'put', key: key(from + i), value: value() })),
        )
      await put(0, 1, () => queued)
      await put(1, 1, () => delivered)
      await put(10, 10, () => shared)
      await put(20, 10, () => kept)
      // Bulk queues need this much to have more than one level beneath their flushes.
      const bytes = isBulk ? 2_500 : 300
      for (let from = 1_000; from < 200_000; from += 1_000) await put(from, 1_000, () => randomBytes(bytes))
      await write('inbox', { type: 'delete', key: key(1) })
      await write('inbox', { type: 'deleteRange', ...span(0, 20), erases: span(0, 20) })
      await restart()
      const found = () =>
        [queued, delivered, shared].filter((value) => filesWith(path, value.subarray(240, 272)).length > 0)
      expect(found()).toHaveLength(3)
      // A search blocks the event loop, on which the shared values are collected.
      await until(() => sharedBytes() === kept.length)
      await until(() => expect(found().length).toBe(0))
      expect(kept.equals(get('inbox', 29)!)).toBe(true)
    },
  )

  test('an expiry that shrinks the family', async ({ expect, onTestFinished }) => {
    const { write, found, changed } = await setUp([1, 999], onTestFinished)
    await write('stream', { type: 'deleteRange', ...span(0, 1_000), expiredBytes: 8_000_000 })
    await until(async () => expect(await found()).toEqual([]))
    expect(changed()).toHaveLength(1_000)
  })
})
