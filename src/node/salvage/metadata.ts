import { named } from '../../admin/backup/format/index.ts'
import { keyAfter } from '../../kv/engine/bytes.ts'
import type { Scratch } from '../../kv/engine/salvage/scratch.ts'
import { readRecord, readTotals, recordsEnd, recordsStart, totalsKey } from '../../kv/meta/schema.ts'
import { MetaState } from '../../kv/meta/state.ts'
import { engineReader } from '../../kv/range/boundary.ts'
import { countKey, decodeRecordKey, readNumber, recordBounds } from '../../kv/records/schema.ts'
import type { Findings } from './findings.ts'

const ACCESS_TABLES = { users: 'user', roles: 'role', tokens: 'API token', bans: 'ban' } as const

/** Reads the cluster metadata, and reports how many settings are missing. */
export async function readMetadata(scratch: Scratch, findings: Findings): Promise<MetaState> {
  const state = new MetaState()
  let found = 0
  for await (const { key, value } of scratch.rows('cluster', { start: recordsStart, end: recordsEnd })) {
    const change = readRecord(key, value)
    state.apply(change)
    if (change.type === 'setting') found++
  }
  const { settings } = readTotals(scratch.engine.get('cluster', totalsKey))
  if (found < settings) {
    findings.add(
      'missing',
      `${settings - found} of the ${settings} settings and definitions of rules, connectors and streams`,
    )
  }
  return state
}

/** Counts the users, roles, tokens and bans that are missing, and names each that may be outdated. */
export async function reviewAccess(scratch: Scratch, findings: Findings): Promise<void> {
  for (const table of Object.keys(ACCESS_TABLES) as (keyof typeof ACCESS_TABLES)[]) {
    const noun = ACCESS_TABLES[table]
    if (findings.affects('cluster', recordBounds(table))) findings.warnOfAccess()
    let found = 0
    for await (const { key } of scratch.rows('cluster', recordBounds(table))) {
      found++
      if (!findings.affects('cluster', { start: key, end: keyAfter(key) })) continue
      const { tenant, name } = decodeRecordKey(key)
      findings.add(
        'access',
        `${named(noun, name, tenant)} is in the backup, but may have been changed or deleted since`,
      )
    }
    const counted = readNumber(engineReader(scratch.engine, 'cluster'), countKey(table))
    if (found !== counted) findings.warnOfAccess()
    if (found < counted) findings.add('missing', `${counted - found} of the ${counted} ${noun}s`)
  }
}
