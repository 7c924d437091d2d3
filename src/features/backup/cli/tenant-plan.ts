/** Decides which of a backup's tenants a restore brings back, suspends or leaves out, and reports that. */

import { apiRequestTo } from '../../../command/api-client.ts'
import type { FlagsOf } from '../../../command/commander.ts'
import { printFailure } from '../../../command/report-error.ts'
import type { Target } from '../../../command/target.ts'
import { decodeState, STATE_SECTION } from '../../tenant/state-records.ts'
import type { BackupHeader, BackupRecord, RecordFormat } from '../format/index.ts'
import { type BackupTenant, OWNER_TENANTS_MAX } from '../restore/owners.ts'
import { withRetries } from './batch-sender.ts'
import type { declareRestore } from './declaration.ts'

type Flags = FlagsOf<typeof declareRestore>

interface Found extends Omit<BackupTenant, 'atMs'> {
  /** False if the backup has only the usage of deleted tenants under this name. */
  exists: boolean
  isSuspended: boolean
  deletingSinceMs: number | null
}

const CHANGES = {
  broughtBack: (tenant: string, is: string) =>
    `Tenant "${tenant}" was deleted after the backup, and ${is} brought back`,
  merged: (tenant: string, is: string) =>
    `Tenant "${tenant}" may have another owner than in the backup, because the name was deleted and is in use again. The backup ${is} merged into it, with its users and tokens`,
  leftOut: (tenant: string, is: string) =>
    `Tenant "${tenant}" ${is} left out, because the name was deleted and is in use again, possibly by another owner. To merge the backup into it, with its users and tokens, pass --tenant ${tenant}`,
  suspended: (tenant: string, is: string) =>
    `Tenant "${tenant}" ${is} suspended, as in the backup. To admit its clients, run \`flockmq tenants resume ${tenant}\``,
  keptActive: (tenant: string, is: string) => `Tenant "${tenant}" was resumed after the backup, and ${is} kept active`,
}
type Change = keyof typeof CHANGES

/** Maximum accounts of each kind that identify a tenant. It has one for each cluster that it has lived in. */
const ACCOUNTS_MAX = 6

export class TenantPlan {
  readonly #format: RecordFormat
  readonly #flags: Flags
  readonly #found = new Map<string, Found>()
  readonly #changes = Object.fromEntries(Object.keys(CHANGES).map((each) => [each, new Set()])) as Record<
    Change,
    Set<string>
  >

  constructor(format: RecordFormat, flags: Flags) {
    this.#format = format
    this.#flags = flags
  }

  /** Whether some records must not be sent. */
  get omitsRecords(): boolean {
    return this.#changes.leftOut.size + this.#changes.keptActive.size > 0
  }

  isLeftOut(tenant: string): boolean {
    return this.#changes.leftOut.has(tenant)
  }

  selects(record: BackupRecord, tenant: string | null): boolean {
    if (tenant === null) return true
    return !this.isLeftOut(tenant) && !(isState(record) && this.#changes.keptActive.has(tenant))
  }

  /** Must get all records of the backup first. */
  add(records: readonly BackupRecord[]): void {
    for (const record of records) {
      const tenant = this.#format.tenantOf(record)
      if (!tenant || tenant !== (this.#flags.tenant ?? tenant)) continue
      const found = this.#found.get(tenant) ?? this.#addTenant(tenant)
      if (record.type === 'usage') {
        const ids = record.deletedAtMs === null ? found.accounts : found.deletedAccounts
        if (!ids.includes(record.account) && ids.push(record.account) > ACCOUNTS_MAX) ids.shift()
        if (record.deletedAtMs !== null) continue
      } else if (record.type === 'setting' && isState(record)) {
        const { state, sinceMs } = decodeState(record.value)
        found.isSuspended = true
        if (state === 'deleting') found.deletingSinceMs = sinceMs
      }
      found.exists = true
    }
  }

  /** Compares the tenants with the cluster's, and changes nothing. */
  async check(target: Target, header: BackupHeader): Promise<void> {
    await this.#resolve(target, header, [...this.#found.keys()], true)
  }

  /** Must precede the first write, so that a repeated restore does not take its own data for that of another owner. */
  async claim(target: Target, header: BackupHeader): Promise<void> {
    const { broughtBack, merged } = this.#changes
    await this.#resolve(target, header, [...broughtBack, ...merged], false)
  }

  /** The names of the tenants, by what happens to them. */
  result(): Record<Change, string[]> {
    const entries = Object.entries(this.#changes).map(([change, tenants]) => [
      change,
      [...tenants].filter((each) => this.#found.get(each)!.exists).sort(),
    ])
    return Object.fromEntries(entries)
  }

  lines(): string[] {
    const is = this.#flags.dryRun ? 'would be' : 'is'
    return Object.entries(this.result()).flatMap(([change, tenants]) =>
      tenants.map((tenant) => `${CHANGES[change as Change](tenant, is)}.`),
    )
  }

  #addTenant(name: string): Found {
    // Copy the name, because a slice would keep the whole string in memory.
    const tenant = Buffer.from(name).toString()
    const found = {
      tenant,
      accounts: [],
      deletedAccounts: [],
      exists: false,
      isSuspended: false,
      deletingSinceMs: null,
    }
    this.#found.set(tenant, found)
    return found
  }

  async #resolve(target: Target, header: BackupHeader, names: string[], dryRun: boolean): Promise<void> {
    const { tenant: named, onConflict, timeout } = this.#flags
    const retry = { retryMsMax: timeout * 1000, wasReached: () => true, onRetry: printFailure }
    const changes = this.#changes
    for (let at = 0; at < names.length; at += OWNER_TENANTS_MAX) {
      const tenants = names.slice(at, at + OWNER_TENANTS_MAX).map((tenant) => {
        const { accounts, deletedAccounts, deletingSinceMs } = this.#found.get(tenant)!
        return {
          tenant,
          atMs: deletingSinceMs ?? header.clusterTimeMs ?? header.createdAtMs,
          accounts,
          deletedAccounts,
        }
      })
      const body = { cluster: header.cluster ?? null, tenants, isNamed: named !== undefined, dryRun }
      const request = { to: 'restore', params: { backup: header.id }, body }
      const response = await withRetries(retry, () => apiRequestTo(target, 'POST /restores/{backup}/tenants', request))
      for (const { tenant, owner, isActive } of response.tenants) {
        const { exists, isSuspended } = this.#found.get(tenant)!
        if (owner === 'other' && named === undefined) {
          for (const each of Object.values(changes)) each.delete(tenant)
          changes.leftOut.add(tenant)
          continue
        }
        if (exists && owner !== 'same') changes[owner === 'deleted' ? 'broughtBack' : 'merged'].add(tenant)
        if (!dryRun || !isSuspended || !isActive) continue
        const wasResumed = response.isSameCluster && owner === 'same'
        changes[wasResumed && onConflict === 'skip' ? 'keptActive' : 'suspended'].add(tenant)
      }
    }
  }
}

function isState(record: BackupRecord): boolean {
  return record.type === 'setting' && record.section === STATE_SECTION
}
