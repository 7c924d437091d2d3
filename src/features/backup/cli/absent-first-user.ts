/**
 * An empty node creates the configured first user and its roles before a restore can begin. If the backup lacks them,
 * they were deleted in its cluster, and the unchanged configuration must not bring them back.
 */

import { apiRequestTo } from '../../../command/api-client.ts'
import type { FlagsOf } from '../../../command/commander.ts'
import type { Target } from '../../../command/target.ts'
import { toStoredRow } from '../../users/backup/networks.ts'
import { type BackupHeader, type BackupRecord, named } from '../format/index.ts'
import type { ConfiguredRow, RestoreReport } from '../restore/report.ts'
import type { declareRestore } from './declaration.ts'

/** A converted mosquitto database holds no users, so it says nothing about them. */
const CONVERTED_SOURCE = / import mosquitto$/

type Flags = Pick<FlagsOf<typeof declareRestore>, 'onConflict' | 'dryRun' | 'tenant'>

export class AbsentFirstUser {
  /** The rows that the backup covers, and that it has not been seen to contain. */
  #rows: ConfiguredRow[]
  readonly #action: 'delete' | 'keep' | 'conflict'
  readonly #isDryRun: boolean

  /** @param probe the node's report for an empty batch */
  constructor(
    probe: Pick<RestoreReport, 'configuredRows' | 'hasOnlyFirstUser'>,
    header: BackupHeader,
    { onConflict, dryRun, tenant }: Flags,
  ) {
    const covered = tenant ?? header.tenant
    const rows = CONVERTED_SOURCE.test(header.source) ? [] : probe.configuredRows
    this.#rows = rows.filter((row) => covered === null || row.tenant === covered)
    this.#isDryRun = dryRun === true
    if (onConflict === 'skip' || !rows.some(({ isOnlyUser }) => isOnlyUser)) this.#action = 'keep'
    else this.#action = probe.hasOnlyFirstUser || onConflict === 'replace' ? 'delete' : 'conflict'
  }

  /** Must get all of the backup's rows before the other methods are called. */
  see(record: BackupRecord): void {
    if (record.type !== 'row' || !this.#rows.some(({ name }) => name === record.name)) return
    const { table, tenant, name } = toStoredRow(record)
    this.#rows = this.#rows.filter((row) => row.table !== table || row.tenant !== tenant || row.name !== name)
  }

  /** Must precede the backup's users, because a repeated restore would otherwise find a cluster that is in use. */
  async delete(target: Target): Promise<void> {
    if (this.#action !== 'delete') return
    for (const { table, tenant, name } of this.#rows) {
      const request = { to: 'delete what the configuration created', params: { tenant, name } }
      if (table === 'users') await apiRequestTo(target, 'DELETE /tenants/{tenant}/users/{name}', request)
      // Only the first user can have the role, and the backup's replaces that user.
      else await apiRequestTo(target, 'DELETE /tenants/{tenant}/roles/{name}', { ...request, query: { force: true } })
    }
  }

  addTo(report: RestoreReport): void {
    for (const { table, tenant, name } of this.#rows) {
      const subject = named(table === 'users' ? 'user' : 'role', name, tenant)
      const fact = `${subject}: the configuration created it, and the backup does not have it`
      if (this.#action === 'conflict') {
        report.conflicts++
        report.conflictExamples.push(`${fact}, so \`replace\` deletes it`)
      } else if (this.#action === 'delete') {
        report.warnings.push(`${this.#isDryRun ? 'A restore deletes' : 'Deleted'} ${fact}`)
      } else {
        const effect = table === 'users' ? 'Its first password logs in' : 'It can be given to users'
        report.warnings.push(`Kept ${fact}. ${effect} until you run \`flockmq ${table} delete\``)
      }
    }
  }
}
