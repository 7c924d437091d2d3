import { expect, test } from 'vitest'
import type { InboxId, TenantId } from '../../src/base/ids.ts'
import { inboxStart } from '../../src/inbox/index.ts'
import { MemoryEngine } from '../../src/kv/engine/memory/engine.ts'
import { engineReader } from '../../src/kv/range/boundary.ts'
import { applyRecordCommand } from '../../src/kv/records/apply.ts'
import type { RecordTable } from '../../src/kv/records/index.ts'
import { hasStoredData } from '../../src/node/has-data.ts'

test('node records do not count as user data, but a session does', async () => {
  const engine = new MemoryEngine()
  const put = (key: Uint8Array) =>
    engine.write({
      writes: [{ family: 'inbox', write: { type: 'put', key, value: Uint8Array.of(1) } }],
      sync: false,
    })
  expect(hasStoredData(engine)).toBe(false)
  // The first keys of the range: the time index and a node lease.
  await put(Uint8Array.of(0, 0))
  await put(Uint8Array.of(0, 2, 110, 49))
  expect(hasStoredData(engine)).toBe(false)
  await put(inboxStart('a' as TenantId, 'c' as InboxId))
  expect(hasStoredData(engine)).toBe(true)
})

test('a stored user counts as user data, but an audit entry does not', () => {
  const engine = new MemoryEngine()
  const write = (table: RecordTable, value: Uint8Array | null): boolean => {
    const command = {
      type: 'write-records',
      writes: [{ table, tenant: 'a', name: 'x', value }],
      skipConflicts: false,
    } as const
    const { writes } = applyRecordCommand(command, engineReader(engine, 'cluster'))
    engine.apply({ writes: writes.map((write) => ({ family: 'cluster', write })), sync: false })
    return hasStoredData(engine)
  }
  expect([write('audit', Uint8Array.of(1)), write('users', Uint8Array.of(1)), write('users', null)]).toEqual([
    false,
    true,
    false,
  ])
})
