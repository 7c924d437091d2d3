import { expect, test } from 'vitest'
import type { TenantId } from '../../../../src/domain/ids.ts'
import { BackupExport } from '../../../../src/features/backup/export.ts'
import type { RestoreOptions } from '../../../../src/features/backup/restore/report.ts'
import { restoreBatch } from '../../../../src/features/backup/restore/restore.ts'
import { encodeProgress, QUEUED } from '../../../../src/features/tenant/deletion/progress.ts'
import { decodeState, encodeState, STATE_SECTION } from '../../../../src/features/tenant/state-records.ts'
import { DELETIONS_SECTION } from '../../../../src/kv/meta/tenant-deletions.ts'
import { metadataCluster } from './metadata-cluster.ts'

const ACME = 'acme' as TenantId

test.each([null, ACME])(
  'a backup of %s from a deletion is refused during it, and later suspends the tenant',
  async (tenant) => {
    const { meta, parts } = metadataCluster()
    const changes = [
      { section: STATE_SECTION, value: encodeState({ state: 'deleting', reason: '', by: 'ops', sinceMs: 0 }) },
      { section: DELETIONS_SECTION, value: encodeProgress(QUEUED) },
    ].map((change) => ({ ...change, name: ACME, expected: null }))
    meta.one({ type: 'set', changes })
    const { block } = await new BackupExport(parts).page({ tenant, withSecrets: true }, null)
    const restore = () => restoreBatch(parts, block, { backup: 'b' } as RestoreOptions)
    await expect(restore()).rejects.toThrow('Cannot restore tenant "acme" while it is being deleted')

    meta.one({ type: 'set', changes: changes.map((change) => ({ ...change, value: null })) })
    expect((await restore()).warnings.join()).toContain('delete it again')
    const { state } = meta.observer
    expect(decodeState(state.setting(STATE_SECTION, ACME)!.value).state).toBe('suspended')
    expect(state.setting(DELETIONS_SECTION, ACME)).toBeNull()
  },
)
