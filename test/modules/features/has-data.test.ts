import { expect, test } from 'vitest'
import { FIRST_USER_MARKER } from '../../../src/auth/builtin/first-user.ts'
import { connectorInbox } from '../../../src/domain/connector-inbox.ts'
import type { InboxId, TenantId } from '../../../src/domain/ids.ts'
import { hasStoredData } from '../../../src/features/has-data.ts'
import { inboxStart } from '../../../src/inbox/index.ts'
import {
  groupInbox,
  KIND_QUEUE_STATE,
  PART_DEAD,
  PART_ENTRY,
  partStart,
  sequenceKey,
  withKind,
} from '../../../src/inbox/store/schema.ts'
import { MemoryEngine } from '../../../src/kv/engine/memory/engine.ts'
import { engineReader } from '../../../src/kv/range/boundary.ts'
import { applyRecordCommand } from '../../../src/kv/records/apply.ts'
import type { RecordKey, RecordTable } from '../../../src/kv/records/index.ts'
import { headKey, SEGMENT_PART, segmentPartKey } from '../../../src/stream/store/schema.ts'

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

test('the first user and its role count only once they are changed', () => {
  const engine = new MemoryEngine()
  const write = (...keys: RecordKey[]): boolean => {
    const records = keys.map((key) => ({ value: Uint8Array.of(1), ...key }))
    const { writes } = applyRecordCommand(
      { type: 'write-records', writes: records, skipConflicts: false },
      engineReader(engine, 'cluster'),
    )
    engine.apply({ writes: writes.map((write) => ({ family: 'cluster', write })), sync: false })
    return hasStoredData(engine)
  }
  const user: RecordKey = { table: 'users', tenant: 'a', name: 'admin' }
  expect(write(FIRST_USER_MARKER, user, { table: 'roles', tenant: 'a', name: 'backend' })).toBe(false)
  expect(write(user)).toBe(true)
})

const tenant = 'a' as TenantId
const group = inboxStart(tenant, groupInbox({ tenant, group: 'g', filter: 'f', ordered: false }))
const connector = inboxStart(tenant, connectorInbox({ name: 'c', id: '1' }, 0, 1))
const partition = 'a\x000123456789ab\x00'

test.each([
  ["a group's empty queue", false, 'inbox', withKind(group, KIND_QUEUE_STATE)],
  ["a connector's empty queue", false, 'inbox', withKind(connector, KIND_QUEUE_STATE)],
  ['an empty stream', false, 'stream', headKey(partition)],
  ["a group's dead letter", true, 'inbox', sequenceKey(partStart(group, 1, PART_DEAD), 1)],
  ["a connector's message", true, 'inbox', sequenceKey(partStart(connector, 1, PART_ENTRY), 1)],
  ["a stream's message", true, 'stream', segmentPartKey(partition, 0, SEGMENT_PART.block)],
  ['an unreadable route', true, 'dist', Uint8Array.of(1)],
] as const)('%s counts as user data: %s', (_, counts, family, key) => {
  const engine = new MemoryEngine()
  engine.apply({ writes: [{ family, write: { type: 'put', key, value: Uint8Array.of(1) } }], sync: false })
  expect(hasStoredData(engine)).toBe(counts)
})
