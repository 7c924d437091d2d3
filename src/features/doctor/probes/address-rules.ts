/** Finds the rules on source networks that a proxy defeats. It reads them only if a proxy is known. */
import { setImmediate as yieldToEventLoop } from 'node:timers/promises'
import { decodeBan, isExpired } from '../../../auth/bans/records.ts'
import { decodeRole, decodeUser, type User } from '../../../auth/builtin/records.ts'
import { userNameReader } from '../../../auth/identity.ts'
import { parseUsersFile } from '../../../auth/users-file.ts'
import { readListFile } from '../../../base/io/text-file.ts'
import type { Config } from '../../../config/index.ts'
import type { RecordPosition, RecordReader, RecordTable, StoredRecord } from '../../../kv/records/index.ts'
import type { HiddenAddresses } from '../../../runtime/hidden-addresses.ts'

/** At most 100,000 records of each table are read. */
const PAGES_MAX = 200
const PAGE = 500

/** The networks are null if they are unknown. */
type AddressRule = { name: string; networks: readonly string[] | null }
type Source = [listeners: string[], rules: AsyncIterable<AddressRule> | AddressRule[]]

/** Returns one message for each cause, which names the first affected rule of each kind. */
export async function addressRuleWarnings(
  hidden: HiddenAddresses,
  config: Config,
  records: RecordReader,
  nowMs: number,
): Promise<string[]> {
  const { mqtt, plugins } = config
  const banRule = (record: StoredRecord): AddressRule => {
    const ban = decodeBan(record)
    return {
      name: `the ban of ${ban.value}`,
      networks: ban.kind === 'address' && !isExpired(ban, nowMs) ? [ban.value] : [],
    }
  }
  const pathOf = (listener: string): string | null => mqtt.listeners[listener]!.authFile.path ?? plugins.authFile.path
  const withFile = hidden.listeners('file')
  const usesPeer = Object.values(plugins.authPostgres).some((value) => /\$\{peerhost\}/.test(String(value)))
  const sources: Source[] = [
    [hidden.listeners(), storedRules(records, 'bans', banRule)],
    [hidden.listeners('builtin'), storedRules(records, 'roles', (record) => limitRule('role', decodeRole(record)))],
    [hidden.listeners('builtin'), storedRules(records, 'users', (record) => limitRule('user', decodeUser(record)))],
    [hidden.listeners('postgres'), usesPeer ? [{ name: 'peerhost in plugins.authPostgres', networks: null }] : []],
    ...[...new Set(withFile.map(pathOf))].map(
      (path): Source => [withFile.filter((name) => pathOf(name) === path), fileRules(path, plugins.tenantFromUser)],
    ),
  ]
  const affected = new Map<string, string[]>()
  for (const [listeners, rules] of sources) {
    if (hidden.warnings(null, listeners).length === 0) continue
    for await (const { name, networks } of rules) {
      const warnings = hidden.warnings(networks, listeners)
      for (const warning of warnings) affected.set(warning, [...(affected.get(warning) ?? []), name])
      if (warnings.length > 0) break
    }
  }
  return [...affected].map(([warning, names]) => `Source networks are in use (${names.join(', ')}), but ${warning}`)
}

function limitRule(kind: string, { tenant, name, limits }: Pick<User, 'tenant' | 'name' | 'limits'>): AddressRule {
  return { name: `${kind} ${JSON.stringify(`${tenant}/${name}`)}`, networks: limits?.networks ?? [] }
}

async function* storedRules(
  records: RecordReader,
  table: RecordTable,
  ruleOf: (record: StoredRecord) => AddressRule,
): AsyncGenerator<AddressRule> {
  let after: RecordPosition | null = null
  for (let pages = 0; pages < PAGES_MAX && records.loaded; pages++) {
    const page = records.scan({ table, after, limit: PAGE })
    for (const record of page.records) {
      try {
        yield ruleOf(record)
      } catch {
        // An unreadable record has no rule, and must not fail the whole diagnosis.
      }
    }
    after = page.next
    if (after === null) return
    await yieldToEventLoop()
  }
}

async function* fileRules(path: string | null, tenantFromUser: boolean): AsyncGenerator<AddressRule> {
  if (path === null) return
  try {
    const { users } = parseUsersFile(await readListFile(path), path, userNameReader(tenantFromUser))
    for (const user of users.values()) yield limitRule('user', user)
  } catch {
    // The auth provider reports a file that it cannot read.
  }
}
