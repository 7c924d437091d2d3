/** Determines what a backup would affect from its records, because its header and its file name can claim anything. */
import { decodeToken } from '../../auth/builtin/records.ts'
import { BrokerError } from '../../base/errors.ts'
import { API_ROLES } from '../../rpc/access/api-access.ts'
import type { BackupRecord, RecordFormat, RowRecord } from './format/index.ts'

export interface TokenInBackup {
  /** Null for a cluster-wide token. */
  tenant: string | null
  name: string
  /** An API role, or `invalid`. */
  role: string
}

export interface BackupContents {
  /** The tenants that have records, up to {@link TENANTS_MAX}. */
  tenants: string[]
  hasMoreTenants: boolean
  /** The number of records that apply to all tenants. */
  clusterWide: { settings: number; tokens: number; bans: number }
  /** The API tokens, cluster-wide ones and higher roles first, up to {@link TOKENS_MAX}. */
  tokens: TokenInBackup[]
  /** The number of tokens that are not listed. None of them has more access than the last listed one. */
  moreTokens: number
}

const TENANTS_MAX = 1_000
const TOKENS_MAX = 1_000
const NAME_CHARS_MAX = 256

/** Collects the {@link BackupContents} of a stream of records in bounded memory. */
export class ContentsCollector {
  readonly #format: RecordFormat
  readonly #tenants = new Set<string>()
  readonly #clusterWide = { settings: 0, tokens: 0, bans: 0 }
  /** Tokens by {@link rankOf}. Each rank has its own limit, so that many weak tokens cannot hide a strong one. */
  readonly #tokens: TokenInBackup[][] = []
  #tokenCount = 0

  constructor(format: RecordFormat) {
    this.#format = format
  }

  add(records: readonly BackupRecord[]): void {
    for (const record of records) {
      const tenant = this.#format.tenantOf(record)
      if (tenant === undefined) continue
      if (record.type === 'row' && record.table === 'tokens') this.#addToken(record)
      if (tenant !== null) {
        if (this.#tenants.size <= TENANTS_MAX) this.#tenants.add(tenant)
      } else if (record.type !== 'row') this.#clusterWide.settings++
      else if (record.table === 'tokens' || record.table === 'bans') this.#clusterWide[record.table]++
    }
  }

  result(): BackupContents {
    const tokens = this.#tokens.flat().slice(0, TOKENS_MAX)
    return {
      tenants: [...this.#tenants].slice(0, TENANTS_MAX).sort(),
      hasMoreTenants: this.#tenants.size > TENANTS_MAX,
      clusterWide: this.#clusterWide,
      tokens,
      moreTokens: this.#tokenCount - tokens.length,
    }
  }

  #addToken(row: RowRecord): void {
    this.#tokenCount++
    // Copy the name, because a slice would keep the whole string in memory.
    const name = Buffer.from(row.name.slice(0, NAME_CHARS_MAX)).toString()
    const token = { tenant: row.tenant || null, name, role: roleOf(row) }
    const peers = (this.#tokens[rankOf(token)] ??= [])
    if (peers.length < TOKENS_MAX) peers.push(token)
  }
}

/** Throws INVALID_ARGUMENT if a record is cluster-wide or belongs to a tenant other than `tenant`. */
export function checkScope(format: RecordFormat, records: readonly BackupRecord[], tenant: string): void {
  for (const record of records) {
    const own = format.tenantOf(record)
    if (own === undefined || own === tenant) continue
    const reason = own === null ? 'applies to the whole cluster' : 'belongs to another tenant'
    throw new BrokerError(
      'INVALID_ARGUMENT',
      `The restore is restricted to tenant "${tenant}", but the backup contains ${format.describe(record).slice(0, 400)}, which ${reason}`,
    )
  }
}

function roleOf(row: RowRecord): string {
  try {
    const { role } = decodeToken(row)
    return API_ROLES.includes(role) ? role : 'invalid'
  } catch {
    return 'invalid'
  }
}

/** Returns 0 for a cluster-wide admin token, and higher numbers for tokens with less access. */
function rankOf({ tenant, role }: TokenInBackup): number {
  const { length } = API_ROLES
  return (tenant === null ? 0 : length + 1) + (length - 1 - (API_ROLES as readonly string[]).indexOf(role))
}
