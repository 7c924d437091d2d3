/**
 * A catalog keeps the named definitions of one kind, such as streams, in the cluster metadata. A change is stored first
 * and applied afterwards, in idempotent steps, so any node can finish what another began.
 *
 *     section      <tenant>/<name>   a record
 *     tombstones   <id>              a deleted record whose data may still exist
 */
import type { NodeId, TenantId } from '../../domain/ids.ts'
import type { ClusterLimitName } from './cluster-limits.ts'

export interface Named {
  tenant: TenantId
  name: string
}

export interface CatalogEntry extends Named {
  /** Distinguishes the record from earlier ones with its name. */
  id: string
  version: number
  /** `starting` until the record has been applied. */
  state: string
  /** The nodes whose configuration file has the definition. */
  declaredBy: readonly NodeId[]
  /** Set if a value that equals one of the kind's `formerDefaults` was chosen (feature gate `lifted-limits`). */
  areLimitsChosen?: true | undefined
}

type Limits = Readonly<Record<string, unknown>>

export interface CatalogKind<Entry extends CatalogEntry> {
  /** Names the kind in messages and log fields, such as `stream`. */
  noun: string
  section: string
  tombstones: string
  /** The cluster's limit on the number of records. The tenant's quota has the same name. */
  limit: ClusterLimitName
  /**
   * The limits that releases up to 0.8.0 stored in a record that stated none. Such a record does not show whether they were
   * chosen, so they are replaced once, with today's defaults. Those delete no message.
   */
  formerDefaults?: Limits
  /** Returns a record's limits under the names of `formerDefaults`. By default, they are fields of the record. */
  limitsOf?(record: Entry): Limits
  /** Returns what to keep of a deleted record. By default, all of it. */
  tombstoneOf?(record: Entry): Entry
  encode(record: Entry): Uint8Array
  /** Returns null if this release cannot read the record. */
  decode(value: Uint8Array): Entry | null
}

export function keyOf({ tenant, name }: Named): string {
  return `${tenant}/${name}`
}

/** Returns the fields of a record that have a former default, and are not known to be chosen. */
export function formerDefaultsIn<Entry extends CatalogEntry>(kind: CatalogKind<Entry>, record: Entry): string[] {
  if (kind.formerDefaults === undefined || record.areLimitsChosen) return []
  const limits = limitsOf(kind, record)
  return Object.keys(kind.formerDefaults).filter((field) => limits[field] === kind.formerDefaults![field])
}

export function limitsOf<Entry extends CatalogEntry>(kind: CatalogKind<Entry>, record: Entry): Limits {
  return kind.limitsOf?.(record) ?? (record as object as Limits)
}

/** Returns the noun for the start of a sentence. */
export function titleOf({ noun }: { noun: string }): string {
  return noun[0]!.toUpperCase() + noun.slice(1)
}

/** Whether a node's configuration file defines a record. False for an unreadable one. */
export function isDeclared(record: Pick<CatalogEntry, 'declaredBy'> | null): boolean {
  return record !== null && record.declaredBy.length > 0
}
