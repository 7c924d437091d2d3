import { expect, test } from 'vitest'
import { BrokerError } from '../../../../src/base/errors.ts'
import { BASELINE_GATES } from '../../../../src/cluster/baseline-gates.ts'
import type { TenantId } from '../../../../src/domain/ids.ts'
import { BackupExport } from '../../../../src/features/backup/export.ts'
import {
  type BackupRecord,
  decodeRecords,
  encodeRecords,
  verifyBackup,
  writeBackup,
} from '../../../../src/features/backup/format/index.ts'
import type { RestoreOptions } from '../../../../src/features/backup/restore/report.ts'
import { restoreBatch } from '../../../../src/features/backup/restore/restore.ts'
import type { RestoreParts } from '../../../../src/features/backup/stage.ts'
import { formatWith } from '../../../../src/features/backup/stages/index.ts'
import { type SectionBackup, sectionStage } from '../../../../src/features/backup/stages/section.ts'
import { INBOX_BACKUP } from '../../../../src/features/inbox/backup/index.ts'
import { RETAIN_BACKUP } from '../../../../src/features/retain/backup.ts'
import { RULES_BACKUP } from '../../../../src/features/rules/backup.ts'
import { encodeList, listOf } from '../../../../src/features/rules/records.ts'
import type { MetaCommand, MetaQuery } from '../../../../src/kv/meta/index.ts'
import { frozen } from '../../../support/formats.ts'
import { MemoryRecords } from '../../../support/memory-records.ts'
import { TestClock } from '../../inbox/harness.ts'
import { host, LocalMeta } from '../../kv/meta/harness.ts'
import { FORMAT, HEADER } from './sample.ts'

/** A stored memo starts with one byte that counts how often this cluster has written it. */
const MEMOS: SectionBackup = {
  section: 'memos',
  type: 'memo',
  label: 'memos',
  field: 200,
  code: 200,
  gate: 'memos',
  check({ value }) {
    if (JSON.parse(Buffer.from(value).toString()) < 0) throw new BrokerError('INVALID_ARGUMENT', 'it is negative')
  },
  toBackup: (value) => value.subarray(1),
  toStored: ({ value }, replaced) => Buffer.of((replaced?.[0] ?? 0) + 1, ...value),
}
const format = formatWith([...INBOX_BACKUP, RETAIN_BACKUP, sectionStage(MEMOS), RULES_BACKUP])
const memo = (tenant: string, name: string, text: string) =>
  ({ type: 'memo', tenant, name, value: Buffer.from(text) }) as unknown as BackupRecord

function cluster(features = [...BASELINE_GATES, 'memos']) {
  const meta = new LocalMeta().found('n1')
  meta.one({ type: 'register', host: host('n1'), incarnation: 2, features })
  const metaRanges = {
    mutate: async (_key: Uint8Array, command: MetaCommand) => meta.one(command),
    query: async (_key: Uint8Array, query: MetaQuery) => meta.query(query),
  }
  const empty = { page: async () => ({ inboxes: [], messages: [], next: null }) }
  const parts = {
    format,
    meta: meta.observer,
    metaRanges,
    records: new MemoryRecords(),
    exporters: { inbox: empty, retain: empty },
    inbox: { preview: async () => [] },
    retain: { preview: async () => [], restore: async () => [] },
    clock: new TestClock(),
  } as unknown as RestoreParts
  return {
    restore: (records: BackupRecord[], options: Partial<RestoreOptions> = {}) =>
      restoreBatch(parts, encodeRecords(format, records), { backup: 'b', ...options } as RestoreOptions),
    async backUp(tenant: string | null = null) {
      const { block } = await new BackupExport(parts).page({ tenant: tenant as TenantId, withSecrets: true }, null)
      return decodeRecords(format, block)
    },
    writes: (name: string) => meta.observer.state.setting('memos', name)?.value[0],
  }
}

frozen<BackupRecord[]>(
  'backup record of a section',
  { encode: (records) => encodeRecords(format, records), decode: (bytes) => decodeRecords(format, bytes) },
  { memo: [[memo('t', 'a', '1')], '0a0c c20c09 0a0174 120161 1a0131'] },
)

test('a section is restored, and backed up whole or for one tenant', async () => {
  const { restore, backUp } = cluster()
  const records = [memo('acme', 'a/b', '1'), memo('acme2', 'a', '2')]
  expect((await restore(records, { dryRun: true })).counts.restored).toMatchObject({ memo: 2 })
  expect(await backUp()).toEqual([])
  await restore(records)
  expect(await backUp()).toEqual(records)
  expect(await backUp('acme')).toEqual([records[0]])
  expect((await restore(records)).counts.present).toMatchObject({ memo: 2 })
})

test('a different value is a conflict, which only `replace` overwrites', async () => {
  const { restore, backUp, writes } = cluster()
  const [first, second] = [[memo('acme', 'a', '1')], [memo('acme', 'a', '2')]]
  await restore(first)
  expect((await restore(second)).conflictExamples).toEqual(['memo "a" in tenant acme'])
  expect(await backUp()).toEqual(first)
  expect((await restore(second, { replace: true })).counts.replaced).toMatchObject({ memo: 1 })
  expect([await backUp(), writes('acme/a')]).toEqual([second, 2])
})

test.each([
  ['memo "a" in tenant acme: it is negative', memo('acme', 'a', '-1')],
  ['memo "a" in tenant acme: its value is malformed', memo('acme', 'a', 'secret')],
  ['a memo record has an invalid name', memo('acme', '', '1')],
  ['a memo record has an invalid tenant', memo('acme/b', 'a', '1')],
  ['belongs to another tenant', memo('other', 'a', '1')],
])('a dry run refuses: %s', async (text, record) => {
  await expect(cluster().restore([record], { dryRun: true, tenant: 'acme' })).rejects.toThrow(text)
})

test('a section is not restored while its gate is closed', async () => {
  await expect(cluster([...BASELINE_GATES]).restore([memo('acme', 'a', '1')])).rejects.toThrow(
    'the feature gate "memos" opens',
  )
})

test('only a reader that has the stage accepts its records', async () => {
  const file = () => writeBackup(format, HEADER, [memo('acme', 'a', '1')])
  expect((await verifyBackup(format, file())).counts).toMatchObject({ memo: 1 })
  await expect(verifyBackup(FORMAT, file())).rejects.toThrow('a record of an unknown type')
})

test.each([{ field: 9 }, { code: 8 }, { code: 256 }, { type: 'row' }, { section: 'users' }])(
  'a stage cannot be declared with %o',
  (change) => {
    expect(() => formatWith([...INBOX_BACKUP, RETAIN_BACKUP, sectionStage({ ...MEMOS, ...change })])).toThrow(
      /the same|its own/,
    )
  },
)

test("a restore obeys the cluster's limit on rules", async () => {
  const { restore, backUp } = cluster()
  const rules = Array.from({ length: 60 }, (_, index) => ({ name: `r${index}`, filter: 'x'.repeat(1_024), drop: true }))
  const value = encodeList(listOf(rules))
  const listFor = (tenant: number) =>
    ({ type: 'rules', tenant: `t${tenant}`, name: 'list', value }) as unknown as BackupRecord
  const fitting = Math.floor((4 * 2 ** 20) / value.length)
  for (let tenant = 0; tenant < fitting; tenant++) await restore([listFor(tenant)])
  await expect(restore([listFor(fitting)])).rejects.toThrow('the cluster holds at most 4194304 bytes of rules')
  await expect(backUp(`t${fitting}`)).rejects.toThrow('nothing is stored for it')
})
