import binding from 'rocksdb/binding.js'
import { expect, onTestFinished, test, vi } from 'vitest'
import type { InboxId, TenantId } from '../../../src/domain/ids.ts'
import { scanInboxes } from '../../../src/inbox/store/scan.ts'
import {
  inboxStart,
  KIND_PRESENCE,
  KIND_QUEUE_STATE,
  KIND_SESSION,
  PART_ENTRY,
  parseStart,
  partStart,
  sequenceKey,
  withKind,
} from '../../../src/inbox/store/schema.ts'
import { RocksEngine } from '../../../src/kv/engine/rocksdb/engine.ts'
import { BoundedReader, engineReader } from '../../../src/kv/range/boundary.ts'
import { MEMORY, newDirectory, SMALL } from '../kv/engine/disk-engine.ts'

test('a scan of sessions never lets RocksDB reach a queue, where it would step over every delivered entry', async () => {
  const engine = await RocksEngine.open({ path: newDirectory(MEMORY), tuning: SMALL })
  onTestFinished(() => engine.close())
  const [a, b, c] = ['a', 'b', 'c'].map((name) => inboxStart('acme' as TenantId, name as InboxId))
  const recordsOf = (start: Buffer) => [withKind(start, KIND_SESSION), withKind(start, KIND_QUEUE_STATE)]
  const records = [withKind(a!, KIND_PRESENCE), ...recordsOf(b!), ...recordsOf(c!)]
  const entries = [b!, c!].map((start) => sequenceKey(partStart(start, 1, PART_ENTRY), 50_000_000))
  const value = Buffer.from('v')
  await engine.write({
    writes: [...records, ...entries].map((key) => ({ family: 'inbox', write: { type: 'put', key, value } })),
    sync: false,
  })

  const read = vi.spyOn(binding, 'iterator_nextv_sync')
  onTestFinished(() => read.mockRestore())
  const visited: string[] = []
  scanInboxes(new BoundedReader(engineReader(engine, 'inbox'), {}), {}, (start, cursor) => {
    visited.push(parseStart(start).inbox)
    if (cursor.key[start.length] === KIND_SESSION) cursor.next()
    return true
  })
  expect(visited).toEqual(['a', 'b', 'c'])
  expect(read.mock.results.flatMap((result) => result.value.rows)).toEqual(records.flatMap((key) => [key, value]))
})
