import { expect, test } from 'vitest'
import type { TenantId } from '../../../../src/domain/ids.ts'
import { BackupExport } from '../../../../src/features/backup/export.ts'
import { RestoreBatcher } from '../../../../src/features/backup/restore/batches.ts'
import type { RestoreOptions } from '../../../../src/features/backup/restore/report.ts'
import { restoreBatch } from '../../../../src/features/backup/restore/restore.ts'
import { encodeFileRecord, sectionOf } from '../../../../src/kv/files/records.ts'
import { TENANTS_KIND, toFields } from '../../../../src/runtime/settings/tenant-fields.ts'
import { encodeSettings, recordOf } from '../../../../src/runtime/settings/tenant-records.ts'
import { CORE_FORMAT, metadataCluster } from './metadata-cluster.ts'

const ACME = 'acme' as TenantId
const RAISED = { queueMessagesMax: 20_000, sessionExpirySecondsMax: 9_000_000, presenceRetentionSeconds: 9_000_000 }

test.each([null, ACME])('a restore keeps the values that only one file had, for the tenant %s', async (tenant) => {
  const [source, target] = [metadataCluster(), metadataCluster()]
  target.settings.configure({ default: { queueMessagesMax: 10_000, sessionExpirySecondsMax: 600 } })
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
  expect(target.settings.of(ACME)).toMatchObject({ ...RAISED, groupQueueMessagesMax: 0 })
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
