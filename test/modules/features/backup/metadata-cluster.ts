import { silentLogger } from '../../../../src/base/logging.ts'
import { ALL_GATES } from '../../../../src/cluster/feature-gates.ts'
import type { RestoreParts } from '../../../../src/features/backup/stage.ts'
import { formatWith } from '../../../../src/features/backup/stages/index.ts'
import { INBOX_BACKUP } from '../../../../src/features/inbox/backup/index.ts'
import { RETAIN_BACKUP } from '../../../../src/features/retain/backup.ts'
import type { MetaCommand, MetaQuery } from '../../../../src/kv/meta/index.ts'
import { followRecords } from '../../../../src/runtime/settings/tenant-records.ts'
import { SettingsSource } from '../../../../src/tenant/index.ts'
import { MemoryRecords } from '../../../support/memory-records.ts'
import { TestClock } from '../../inbox/harness.ts'
import { host, LocalMeta } from '../../kv/meta/harness.ts'

export const CORE_FORMAT = formatWith([...INBOX_BACKUP, RETAIN_BACKUP])

/** Returns what a backup and a restore need of a cluster that has only metadata. */
export function metadataCluster() {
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
