import { existsSync, readFileSync } from 'node:fs'
import { expect, onTestFinished, test } from 'vitest'
import type { Write } from '../../../../src/kv/engine/engine.ts'
import { DELETIONS_PER_COVER } from '../../../../src/kv/engine/rocksdb/deleted-runs.ts'
import { RocksEngine } from '../../../../src/kv/engine/rocksdb/engine.ts'
import { rowsOf } from '../../../../src/kv/engine/scan.ts'
import { MEMORY, newDirectory } from './disk-engine.ts'

const THREAD_IO = '/proc/thread-self/io'
const ROWS = 24 * DELETIONS_PER_COVER
const VALUE = Buffer.alloc(200, 'v')

const nameOf = (queue: string, sequence: number) => `${queue}/${String(sequence).padStart(8, '0')}`
const put = (name: string): Write => ({ type: 'put', key: Buffer.from(name), value: VALUE })
const remove = (name: string): Write => ({ type: 'delete', key: Buffer.from(name) })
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
      expect(Array.from(rows, ({ key }) => Buffer.from(key).toString())).toEqual(expected)
      expect(bytesRead() - before).toBeLessThan(ROWS * VALUE.length)
    }
    const all = Array.from({ length: ROWS }, (_, at) => ['a', 'b', 'c'].map((queue) => nameOf(queue, at))).flat()
    const held = [nameOf('a', 5_000), nameOf('a', 5_001), nameOf('b', 20_000), nameOf('c', ROWS - 1)]
    await write(all.map(put))
    await reopen()

    await write(all.filter((name) => !held.includes(name)).map(remove))
    const retried = nameOf('b', 10_000)
    await write([put(retried)])
    expectCheapScan([...held, retried].sort())
    await reopen()
    expectCheapScan([...held, retried].sort())
  },
)
