import { named } from '../../admin/backup/format/index.ts'
import { equalKeys, keyAfter } from '../../kv/engine/bytes.ts'
import { readRecord, recordsEnd, recordsStart, totalsKey } from '../../kv/meta/schema.ts'
import { MetaState } from '../../kv/meta/state.ts'
import { countKey, decodeRecordKey, recordBounds } from '../../kv/records/schema.ts'
import { type Copy, reconcileCopy } from './ranges.ts'

const ACCESS_TABLES = [
  ['users', 'user'],
  ['roles', 'role'],
  ['tokens', 'API token'],
  ['bans', 'ban'],
] as const

/** Reconciles and reads the cluster metadata. It names each user, role, token and ban that may be outdated. */
export async function readMetadata(copy: Copy): Promise<MetaState> {
  const { scratch, findings } = copy
  const countedBy = (key: Uint8Array): string | null => {
    if (equalKeys(key, totalsKey)) return 'settings and definitions of rules, connectors and streams'
    const table = ACCESS_TABLES.find(([name]) => equalKeys(key, countKey(name)))
    return table === undefined ? null : `${table[1]}s`
  }
  await reconcileCopy(copy, 'cluster', countedBy, (key) => {
    if (ACCESS_TABLES.some(([name]) => equalKeys(key, countKey(name)))) findings.warnOfAccess()
  })
  for (const [table, noun] of ACCESS_TABLES) {
    if (!findings.affects('cluster', recordBounds(table))) continue
    findings.warnOfAccess()
    for await (const { key } of scratch.rows('cluster', recordBounds(table))) {
      if (!findings.affects('cluster', { start: key, end: keyAfter(key) })) continue
      const { tenant, name } = decodeRecordKey(key)
      findings.add(
        'access',
        `${named(noun, name, tenant)} is in the backup, but may have been changed or deleted since`,
      )
    }
  }
  const state = new MetaState()
  for await (const { key, value } of scratch.rows('cluster', { start: recordsStart, end: recordsEnd }))
    state.apply(readRecord(key, value))
  return state
}
