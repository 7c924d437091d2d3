import { expect, test } from 'vitest'
import { BackupExport } from '../../../src/admin/backup/export.ts'
import { RestoreBatcher } from '../../../src/admin/backup/restore/batches.ts'
import type { RestoreOptions } from '../../../src/admin/backup/restore/report.ts'
import { restoreBatch } from '../../../src/admin/backup/restore/restore.ts'
import type { RestoreParts } from '../../../src/admin/backup/stage.ts'
import { CORE_FORMAT } from '../../../src/admin/backup/stages/index.ts'
import { TENANTS_KIND, toFields } from '../../../src/admin/tenants/file-fields.ts'
import { encodeSettings, followRecords, recordOf } from '../../../src/admin/tenants/records.ts'
import { ALL_GATES } from '../../../src/base/feature-gates.ts'
import type { TenantId } from '../../../src/base/ids.ts'
import { silentLogger } from '../../../src/base/logging.ts'
import { encodeFileRecord, sectionOf } from '../../../src/kv/files/records.ts'
import type { MetaCommand, MetaQuery } from '../../../src/kv/meta/index.ts'
import { SettingsSource } from '../../../src/tenant/index.ts'
import { TestClock } from '../../inbox/harness.ts'
import { host, LocalMeta } from '../../kv/meta/harness.ts'
import { MemoryRecords } from '../../support/memory-records.ts'

const ACME = 'acme' as TenantId
const RAISED = { queueMessagesMax: 20_000, sessionExpirySecondsMax: 9_000_000, presenceRetentionSeconds: 9_000_000 }

function cluster() {
  const meta = new LocalMeta().found('n1')
  meta.one({ type: 'register', host: host('n1'), incarnation: 2, features: [...ALL_GATES] })
  const settings = new SettingsSource({ configured: {}, plugin: null, logger: silentLogger })
  followRecords(meta.observer, settings, silentLogger)
  const empty = { page: async () => ({ inboxes: [], messages: [], next: null }) }
  const parts = {
    format: CORE_FORMAT,
    meta: meta.observer,
    metaRanges: {
      mutate: async (_key: Uint8Array, command: MetaCommand) => meta.one(command),
      query: async (_key: Uint8Array, query: MetaQuery) => meta.query(query),
    },
    settings,
    records: new MemoryRecords(),
    exporters: { inbox: empty, retain: empty },
    inbox: { preview: async () => [] },
    retain: { preview: async () => [], restore: async () => [] },
    clock: new TestClock(),
  } as unknown as RestoreParts
  return { meta, parts, settings }
}

test.each([null, ACME])('a restore keeps the values that only one file had, for the tenant %s', async (tenant) => {
  const [source, target] = [cluster(), cluster()]
  const value = encodeFileRecord({ value: RAISED, origins: {}, files: { n1: toFields(RAISED), n2: {} }, waiting: {} })
  source.meta.one({ type: 'set', changes: [{ section: sectionOf(TENANTS_KIND), name: 'default', value, expected: 0 }] })
  const set = { ...recordOf(tenant), value: encodeSettings({ maximumQos: 1 }), expected: 0 }
  source.meta.one({ type: 'set', changes: [set] })
  const { block } = await new BackupExport(source.parts).page({ tenant, withSecrets: true }, null)
  const restore = (dryRun: boolean, replace = false) =>
    restoreBatch(target.parts, block, { backup: 'b', dryRun, replace } as RestoreOptions)

  await restore(true)
  expect(target.settings.of(ACME).queueMessagesMax).toBe(10_000)
  expect((await restore(false)).warnings.join()).toContain(
    `settings unset ${tenant ?? '--all-tenants'} queueMessagesMax`,
  )
  expect(target.settings.of(ACME)).toMatchObject({ ...RAISED, groupQueueMessagesMax: 1_000_000 })
  expect(target.settings.of('other' as TenantId).queueMessagesMax).toBe(tenant === null ? 20_000 : 10_000)
  const { revision } = target.meta.observer.state
  for (const replace of [false, true])
    expect(await restore(false, replace)).toMatchObject({ warnings: [], counts: { present: { setting: 2 } } })
  expect(target.meta.observer.state.revision).toBe(revision)
})

test("a restore batch does not end between a tenant's two records", () => {
  const record = (section: string, name: string) => ({ type: 'setting', section, name, value: Buffer.from('{}') })
  const records = Array.from({ length: 2_000 }, (_, i) => record('tenants', `t${i}`))
  records.push(record('tenants-in-force', 't1999'), record('tenants-in-force', 'other'))
  expect([...new RestoreBatcher(CORE_FORMAT).add(records as never)].map((batch) => batch.records)).toEqual([2_001])
})
