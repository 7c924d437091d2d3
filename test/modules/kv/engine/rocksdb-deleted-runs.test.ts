import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import type { Write } from '../../../../src/kv/engine/engine.ts'
import { loadCodecs } from '../../../../src/kv/engine/rocksdb/codecs.ts'
import { DELETIONS_PER_COVER } from '../../../../src/kv/engine/rocksdb/deleted-runs.ts'
import { RocksEngine } from '../../../../src/kv/engine/rocksdb/engine.ts'
import { Table } from '../../../../src/kv/engine/rocksdb/table.ts'
import { rowsOf } from '../../../../src/kv/engine/scan.ts'
import { MEMORY, newDirectory } from './disk-engine.ts'

const THREAD_IO = '/proc/thread-self/io'
const ROWS = 24 * DELETIONS_PER_COVER
const VALUE = Buffer.alloc(200, 'v')

/** Keys are named in hexadecimal. */
const nameOf = (queue: string, sequence: number) => `${queue}${sequence.toString(16).padStart(16, '0')}`
const put = (name: string): Write => ({ type: 'put', key: Buffer.from(name, 'hex'), value: VALUE })
const remove = (name: string): Write => ({ type: 'delete', key: Buffer.from(name, 'hex') })
const bytesRead = () => Number(/rchar: (\d+)/.exec(readFileSync(THREAD_IO, 'latin1'))![1])

test.skipIf(!existsSync(THREAD_IO))(
  'a scan reads little of drained queues, and finds what they still hold',
  async () => {
    const options = { path: newDirectory(MEMORY), tuning: { hasBulkQueues: true } }
    let engine = await RocksEngine.open(options)
    onTestFinished(() => engine.close())
    const write = async (all: Write[]) => {
      for (let at = 0; at < all.length; at += 500)
        await engine.write({
          writes: all.slice(at, at + 500).map((write) => ({ family: 'inbox', write })),
          sync: false,
        })
    }
    // This moves the memtable to a file.
    const reopen = async () => {
      await engine.close()
      engine = await RocksEngine.open(options)
    }
    const expectCheapScan = (expected: string[]) => {
      const before = bytesRead()
      const rows = rowsOf(engine.cursor('inbox', {}, { verify: true }))
      expect(Array.from(rows, ({ key }) => Buffer.from(key).toString('hex'))).toEqual(expected)
      expect(bytesRead() - before).toBeLessThan(ROWS * VALUE.length)
    }
    const all = Array.from({ length: ROWS }, (_, at) => ['0a', '0b', '0c'].map((queue) => nameOf(queue, at))).flat()
    const held = [nameOf('0a', 5_000), nameOf('0a', 5_001), nameOf('0b', 20_000), nameOf('0c', ROWS - 1)]
    await write(all.map(put))
    await reopen()

    await write(all.filter((name) => !held.includes(name)).map(remove))
    const retried = nameOf('0b', 10_000)
    await write([put(retried)])
    expectCheapScan([...held, retried].sort())
    await reopen()
    expectCheapScan([...held, retried].sort())
  },
)

test('a row that is stored again survives, in the batch that deletes it and in the next', async () => {
  const engine = await RocksEngine.open({ path: newDirectory(MEMORY) })
  onTestFinished(() => engine.close())
  const kept: string[] = []
  const written: Promise<void>[] = []
  for (let first = 0; first < ROWS; first += 700) {
    const names = Array.from({ length: 700 }, (_, at) => nameOf('0a', first + at))
    const again = [names[first % 699]!, ...(first > 0 ? [nameOf('0a', first - 1)] : [])]
    kept.push(...again)
    const writes = [...names.map(put), ...names.map(remove), ...again.map(put)]
    written.push(engine.write({ writes: writes.map((write) => ({ family: 'inbox', write })), sync: false }))
    if (written.length % 3 === 0) await written.at(-1)
  }
  await Promise.all(written)
  expect(Array.from(rowsOf(engine.cursor('inbox', {})), ({ key }) => Buffer.from(key).toString('hex'))).toEqual(
    kept.sort(),
  )
})

test('the keys of sessions with similar ids get no range tombstones', async () => {
  const path = newDirectory(MEMORY)
  const engine = await RocksEngine.open({ path })
  const writes = Array.from({ length: ROWS }, (_, at) => {
    const key = Buffer.from(`default\0job-${100_000 + ((at * 7_919) % 900_000)}\0\x01`)
    return { family: 'inbox', write: { type: 'delete', key } } as const
  })
  await engine.write({ writes, sync: false })
  await engine.close()
  // This moves the memtable to a file.
  await (await RocksEngine.open({ path })).close()
  const codecs = await loadCodecs()
  const tables = readdirSync(join(path, 'rocksdb'))
    .filter((name) => name.endsWith('.sst'))
    .map((name) => new Table(join(path, 'rocksdb', name), codecs))
    .filter(({ family }) => family?.name === 'inbox')
  expect(tables.map(({ rangeDeletions }) => rangeDeletions.length)).toEqual([0])
})
