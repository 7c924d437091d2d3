import { expect, test, vi } from 'vitest'
import { type MetaCommand, MetaWatch, metaCoprocessor, reconcileMeta } from '../../../../src/kv/meta/index.ts'
import { MEMBERS, readTotals, totalsKey, totalsValue } from '../../../../src/kv/meta/schema.ts'
import { PendingWritesReader } from '../../../../src/kv/range/pending-writes-reader.ts'
import { Pass } from '../../../../src/kv/range/reconcile.ts'
import { recordKey } from '../../../../src/kv/records/schema.ts'
import { host, LocalMeta } from './harness.ts'

const LIMITS = [{ section: 's', prefix: '', countMax: 3, bytesMax: 10 }]

function set(name: string, bytes: number | null, limits = LIMITS): MetaCommand {
  const changes = [{ section: 's', name, value: bytes === null ? null : Buffer.alloc(bytes), expected: null }]
  return { type: 'set', changes, ...(limits.length > 0 && { limits }) }
}

function scene(features = ['tenant-lifecycle']): LocalMeta {
  const meta = new LocalMeta().found()
  meta.one({ type: 'register', host: host('n1'), incarnation: 1, features })
  meta.run(set('a', 1, []), set('b', 2), set('c', 3, []))
  return meta
}

test.each([
  { gates: [], hex: '01030312' },
  { gates: ['tenant-lifecycle'], hex: '0103031201730306' },
])('limits hold, and the totals have frozen bytes, with the gates $gates', ({ gates, hex }) => {
  const meta = scene(gates)
  expect(Buffer.from(meta.reader.get(totalsKey)!).toString('hex')).toBe(hex)
  const responses = meta.run(set('d', 1), set('a', 6), set('a', 5), set('b', null, []), set('d', 2), set('e', 0))
  expect(responses.map(({ type }) => type)).toEqual(['refused', 'refused', 'done', 'done', 'done', 'refused'])
})

test('checking the limit of a section reads none of its other settings', () => {
  const { reader } = scene()
  const cursor = vi.spyOn(reader, 'cursor')
  const { responses } = metaCoprocessor.mutate([set('d', 1), set('a', 2)], reader, { nowMs: 1 } as never)
  expect(responses.map(({ type }) => type)).toEqual(['refused', 'done'])
  expect(cursor).not.toHaveBeenCalled()
})

test('the reconciler corrects wrong totals of a section', () => {
  const reader = new PendingWritesReader(scene().reader)
  const right = reader.get(totalsKey)!
  const damage = vi.fn()
  const check = () => reconcileMeta(new Pass({ mode: 'check', reader, ranges: [{}], nowMs: 1 }, { damage }))
  check()
  expect(damage).not.toHaveBeenCalled()
  const sections = new Map([['s', { settings: 9, bytes: 6 }]])
  reader.add(1, [{ type: 'put', key: totalsKey, value: totalsValue({ ...readTotals(right), sections }) }])
  check()
  expect(damage.mock.calls.map(([, , writes]) => readTotals(writes[0].value))).toEqual([readTotals(right)])
})

test('a watch of the members fetches no settings', () => {
  const watch = new MetaWatch(MEMBERS.start)
  expect(watch.handleResponse(scene().query(watch.next())).map(({ type }) => type)).toEqual(['member'])
})

test('an audit log is trimmed without passing its deleted entries, unless it has a gap', () => {
  const meta = scene(['users', 'tenant-lifecycle'])
  const log = { table: 'audit', tenant: 'acme' } as const
  const entry = (number: number) => ({ ...log, name: String(number).padStart(16, '0') })
  const append: MetaCommand = { type: 'append-records', entries: [{ ...log, value: Buffer.of(1) }], keep: 4 }
  const numbers = () => meta.observer.records.scan({ ...log, limit: 9 }).records.map(({ name }) => Number(name))
  for (let i = 0; i < 9; i++) meta.one(append)
  const cursor = vi.spyOn(meta.reader, 'cursor')
  metaCoprocessor.mutate([append], meta.reader, { nowMs: 1 } as never)
  expect(Buffer.compare(cursor.mock.lastCall![0]!.start!, recordKey(entry(5)))).toBe(1)
  expect(numbers()).toEqual([6, 7, 8, 9])
  meta.run({ type: 'write-records', writes: [{ ...entry(8), value: null }], skipConflicts: false }, append, append)
  expect(numbers()).toEqual([7, 9, 10, 11])
})
