import { expect, test } from 'vitest'
import { systemClock } from '../../../../src/base/time/clock.ts'
import { MetaRecordStore } from '../../../../src/kv/controller/record-store.ts'
import { type MetaCommand, metaCoprocessor, reconcileMeta } from '../../../../src/kv/meta/index.ts'
import { cutFor } from '../../../../src/kv/range/boundary.ts'
import { dryRun } from '../../../../src/kv/range/reconcile.ts'
import {
  RECORD_LIMITS,
  type RecordKey,
  type RecordPosition,
  type RecordScan,
  type RecordWrite,
} from '../../../../src/kv/records/index.ts'
import { countKey, numberValue, recordKey, recordValue } from '../../../../src/kv/records/schema.ts'
import { host, LocalMeta } from './harness.ts'

const put = (tenant: string, name: string, expected?: number): RecordWrite => {
  return { table: 'users', tenant, name, value: Buffer.from(name), expected }
}

function scene(features = ['users']) {
  const meta = new LocalMeta().found()
  meta.one({ type: 'register', host: host('n1'), incarnation: 1, features })
  const sent: string[] = []
  const store = new MetaRecordStore({
    meta: {
      mutate: async (_key, command) => {
        sent.push(command.type)
        return meta.one(command)
      },
      query: async (_key, query) => {
        sent.push(query.type)
        return meta.query(query)
      },
    },
    local: meta.observer,
    isRegistered: () => true,
    clock: systemClock,
  })
  /** Reads all pages of a scan. */
  const list = (scan: Partial<RecordScan> = {}): string[] => {
    const found: string[] = []
    let after: RecordPosition | null = scan.after ?? null
    do {
      const page = store.scan({ table: 'users', limit: 2, ...scan, after })
      found.push(...page.records.map(({ tenant, name }) => `${tenant}/${name}`))
      after = page.next
    } while (after !== null)
    return found
  }
  return { meta, store, sent, list }
}

test('before the first node has registered, no record is sent or applied', async () => {
  const { meta, store, sent } = scene([])
  await expect(store.write([put('a', 'x')])).rejects.toMatchObject({ code: 'UNAVAILABLE' })
  await store.sync()
  expect(sent).toEqual(['setting'])
  const refused = meta.one({ type: 'write-records', writes: [put('a', 'x')], skipConflicts: false })
  expect([refused, store.count('users')]).toMatchObject([{ reason: 'lacks-gate' }, 0])
})

test('a batch is atomic, unless its conflicts are skipped, and versions are never reused', async () => {
  const { store, list } = scene()
  expect(await store.write([put('a', 'x', 0)])).toEqual({ version: 1, conflicts: [] })
  const batch = [put('a', 'y', 0), put('a', 'x', 0), put('b', 'z')]
  expect([await store.write(batch), list()]).toEqual([{ version: 1, conflicts: [1] }, ['a/x']])
  expect(await store.write(batch, { onConflict: 'skip' })).toEqual({ version: 2, conflicts: [1] })
  await store.write([
    { ...put('a', 'x', 1), value: null },
    { ...put('a', 'absent'), value: null },
  ])
  expect([store.count('users'), store.count('users', 'a'), store.count('roles')]).toEqual([2, 1, 0])
  await store.write([put('a', 'x', 0)])
  expect(store.get(put('a', 'x'))).toMatchObject({ version: 4, value: Uint8Array.of(0x78) })
})

test('records stay out of the cluster metadata, and each command of an entry sees the one before', () => {
  const { meta } = scene()
  const snapshot = () => meta.query({ type: 'snapshot', from: null, bytesMax: 1 << 20, unless: null })
  const before = snapshot()
  const create: MetaCommand = { type: 'write-records', writes: [put('a', 'x', 0)], skipConflicts: false }
  expect(meta.run(create, create)).toMatchObject([{ records: { conflicts: [] } }, { records: { conflicts: [0] } }])
  expect([snapshot(), cutFor(metaCoprocessor, recordKey(put('a', 'x')))]).toEqual([before, null])
})

test('a scan pages in both directions, and a position never leads out of its tenant', async () => {
  const { store, list } = scene()
  const all = ['/root', 'a/x', 'a/xy', 'a/y', 'a/😀', 'ab/x']
  await store.write([
    ...all.map((path) => put(...(path.split('/') as [string, string]))),
    { ...put('a', 'r'), table: 'roles' },
  ])
  expect([list(), list({ reverse: true })]).toEqual([all, all.toReversed()])
  expect([list({ tenant: '' }), list({ tenant: 'a', prefix: 'x', limit: 1 })]).toEqual([['/root'], ['a/x', 'a/xy']])
  expect(list({ tenant: 'ab', after: { tenant: '', name: '' } })).toEqual(['ab/x'])
  expect(list({ tenant: '', after: { tenant: 'z', name: '' }, reverse: true })).toEqual(['/root'])
  expect(list({ tenant: 'a', after: { tenant: 'z', name: '' } })).toEqual([])
})

test('each log numbers its entries and keeps the newest', async () => {
  const { store, list } = scene()
  const entry = (tenant: string) => ({ table: 'audit', tenant, value: Uint8Array.of(1) }) as const
  const numbers = (tenant: string) => list({ table: 'audit', tenant }).map((path) => Number(path.split('/')[1]))
  await store.append([entry('a'), entry('b'), entry('a')], 3)
  await store.append([entry('a'), entry('a')], 3)
  expect([numbers('a'), numbers('b'), store.count('audit')]).toEqual([[2, 3, 4], [1], 4])
  await store.append([entry('b'), entry('b')], 1)
  expect(numbers('b')).toEqual([2])
})

test('listeners get the changed keys, and null when the replica is closed or opened', async () => {
  const { meta, store } = scene()
  const seen: (readonly RecordKey[] | null)[] = []
  store.watch((changed) => seen.push(changed))
  await store.write([put('a', 'x')])
  await store.write([put('a', 'x', 0)])
  meta.observer.closed()
  expect(() => store.get(put('a', 'x'))).toThrow('has not received the cluster metadata')
  const synced = store.sync()
  meta.observer.opened(meta.descriptor as never, meta.reader)
  await synced
  expect([seen, store.count('users')]).toEqual([[[{ table: 'users', tenant: 'a', name: 'x' }], null, null], 1])
})

test.each([
  ['1 to 500 records', Array.from({ length: RECORD_LIMITS.batchMax + 1 }, (_, i) => put('a', `u${i}`))],
  ['"x" twice', [put('a', 'x'), put('a', 'x')]],
  ['U+0000', [put('a\0b', 'x')]],
  ['not valid Unicode', [put('a', '\ud800')]],
  ['more than 65536', [{ ...put('a', 'x'), value: new Uint8Array(65_537) }]],
  ['more than 524288', Array.from({ length: 9 }, (_, i) => ({ ...put('a', `u${i}`), value: new Uint8Array(65_000) }))],
])('a batch is refused: %s', (cause, writes) => expect(scene().store.write(writes)).rejects.toThrow(cause))

test('the integrity check counts users, and finds wrong counts and versions', async () => {
  const { meta, store } = scene()
  await store.write([put('a', 'x'), put('a', 'y')])
  const verify = (): string[] => {
    const found: string[] = []
    const count = (tenant: string, what: string) => void found.push(`${tenant} ${what}`)
    dryRun(
      reconcileMeta,
      { reader: meta.reader, range: {} },
      { damage: (_key, reason) => found.push(reason), count, step: () => {} },
    )
    return found
  }
  expect(verify()).toEqual(['a users', 'a users'])
  const damaged = [
    { type: 'put', key: countKey('users', 'a'), value: numberValue(3) },
    { type: 'put', key: recordKey(put('a', 'y')), value: recordValue(9, Uint8Array.of(1)) },
  ] as const
  meta.engine.apply({ writes: damaged.map((write) => ({ family: 'retain', write })), sync: false })
  expect(verify()).toEqual(['a users', expect.stringMatching(/newer than/), expect.stringMatching(/differs .* by 1$/)])
})
