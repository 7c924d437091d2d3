/**
 * Decides whether a tenant's name still has the owner that it had in a backup. Only a deletion frees a name, so the
 * question is whether one has happened since. Three stored facts can show it: the name's history, the audit log, and the
 * usage accounts. The ids of accounts need no clock, and reach another cluster through its restore.
 */

import type { Static } from '@sinclair/typebox'
import { BrokerError } from '../../../base/errors.ts'
import { isTenantName, type TenantId } from '../../../domain/ids.ts'
import type { RecordStore } from '../../../kv/client/record-store.ts'
import type { MetaSettings } from '../../../kv/controller/meta-settings.ts'
import type { DeletionAdmin } from '../../tenant/deletion/admin.ts'
import type { DeletionHistory } from '../../tenant/deletion/history.ts'
import { STATE_SECTION } from '../../tenant/state-records.ts'
import type { BACKUP_TENANT, TENANT_OWNER } from '../schemas.ts'

/** Maximum tenants in one request. Counting what a deleted one has takes a query to each of its ranges. */
export const OWNER_TENANTS_MAX = 100

/** What a backup knows about the owner of a name. */
export type BackupTenant = Static<typeof BACKUP_TENANT>

export interface OwnerRequest {
  backup: string
  /** The cluster id in the backup's header. */
  cluster: string | null
  tenants: readonly BackupTenant[]
  /** Whether the operator has named the tenants, which permits a restore into a name that has another owner. */
  isNamed: boolean
  dryRun: boolean
}

export type TenantOwner = Static<typeof TENANT_OWNER>

export interface TenantAccounts {
  /** Returns when each usage account of a name was closed by a deletion, or null for an open one, by its id. */
  of(tenant: string): Map<string, number | null>
  /** Shows the accounts that were closed at this time to the tenant again. */
  reopen(tenant: string, deletedAtMs: number): Promise<void>
}

export interface OwnerParts {
  meta: MetaSettings
  records: Pick<RecordStore, 'sync'>
  history: DeletionHistory
  accounts: TenantAccounts
  deletions: Pick<DeletionAdmin, 'show'>
}

export class TenantOwners {
  readonly #parts: OwnerParts

  constructor(parts: OwnerParts) {
    this.#parts = parts
  }

  /** Unless it is a dry run, this also gives each tenant that will be restored its name and its usage back. It can be repeated. */
  async resolve(request: OwnerRequest): Promise<{ isSameCluster: boolean; tenants: TenantOwner[] }> {
    const { meta, records, history } = this.#parts
    const invalid = request.tenants.find(({ tenant }) => !isTenantName(tenant))
    if (invalid !== undefined)
      throw new BrokerError('INVALID_ARGUMENT', `"${invalid.tenant.slice(0, 80)}" is not a tenant name`)
    const [isCurrent] = await Promise.all([meta.catchUp(), records.sync()])
    if (!isCurrent) throw new BrokerError('UNAVAILABLE', "Cannot restore: this node's copy of the metadata is behind")
    const isSameCluster = request.cluster === meta.state.cluster?.id
    const audited = await history.audited()
    const tenants: TenantOwner[] = []
    for (const each of request.tenants) {
      const owner = await this.#resolveOne(each, request, isSameCluster, audited.get(each.tenant) ?? 0)
      tenants.push({ tenant: each.tenant, owner, isActive: meta.state.setting(STATE_SECTION, each.tenant) === null })
    }
    return { isSameCluster, tenants }
  }

  async #resolveOne(
    { tenant, atMs, accounts: own, deletedAccounts }: BackupTenant,
    { backup, isNamed, dryRun }: OwnerRequest,
    isSameCluster: boolean,
    auditedMs: number,
  ): Promise<TenantOwner['owner']> {
    const { history, accounts } = this.#parts
    const { deletedAtMs, restoredFrom } = history.of(tenant)
    const known = accounts.of(tenant)
    const closedMs = [...known.values()].filter((each) => each !== null)
    const lastMs = Math.max(auditedMs, ...deletedAtMs, ...closedMs)
    if (restoredFrom === backup && lastMs === deletedAtMs.at(-1)) return 'same'
    const ownClosedMs = own.flatMap((id) => known.get(id) ?? [])
    const hasEarlierOwner = deletedAccounts.some((id) => known.get(id) === null)
    const open = [...known.keys()].filter((id) => known.get(id) === null)
    // A deletion closes all open accounts. If the backup has those that are open now, it is of the current owner.
    const isCurrentOwner = open.length > 0 && open.every((id) => own.includes(id))
    const isDeletedSince = ownClosedMs.length > 0 || (!isCurrentOwner && lastMs > 0 && lastMs >= atMs)
    if (!isDeletedSince && !hasEarlierOwner) return 'same'
    const owner = closedMs.length < known.size || (await this.#hasData(tenant as TenantId)) ? 'other' : 'deleted'
    if (dryRun || !isDeletedSince || (owner === 'other' && !isNamed)) return owner
    // A tenant whose usage began after the backup has the accounts that the first deletion since then has closed.
    const firstMs = Math.min(...[...deletedAtMs, ...closedMs].filter((each) => each >= atMs))
    const reopened = own.length === 0 && isSameCluster && closedMs.includes(firstMs) ? [firstMs] : ownClosedMs
    for (const each of new Set(reopened)) await accounts.reopen(tenant, each)
    await history.add(tenant, lastMs, owner === 'deleted' ? backup : null)
    return owner
  }

  async #hasData(tenant: TenantId): Promise<boolean> {
    const { state, counts, uncounted } = await this.#parts.deletions.show(tenant)
    if (state === 'deleting')
      throw new BrokerError(
        'CONFLICT',
        `Cannot restore tenant "${tenant}" while it is being deleted: try again afterwards`,
      )
    if (Object.keys(counts).length > 0) return true
    if (uncounted.length === 0) return false
    throw new BrokerError('UNAVAILABLE', `Cannot check whether tenant "${tenant}" is in use: ${uncounted[0]}`)
  }
}
