import type { GroupSettings } from '../domain/group-settings.ts'
import type { NodeId, TenantId } from '../domain/ids.ts'
import type { GroupKey } from '../inbox/index.ts'

/** Declares the group `$share/NAME/FILTER`. A tenant has at most one definition with a name. */
export interface GroupDefinition extends GroupSettings {
  tenant: TenantId
  name: string
  filter: string
}

export interface DeclaredGroup extends GroupDefinition {
  /** Distinguishes the group from earlier ones with its name. */
  id: string
  /** Rises with each change of the definition. */
  version: number
  createdMs: number
  /** `starting` until the queue and its route match this version. */
  state: 'starting' | 'collecting'
  /** The nodes whose configuration file defines the group. While there is one, the API can only apply a waiting limit. */
  declaredBy: readonly NodeId[]
}

/** Each `input` is an unvalidated mapping with keys of `GROUP_OPTIONS`. A bad one is rejected with INVALID_ARGUMENT. */
export interface GroupAdmin {
  /** Lists one tenant's groups by name, or all if `tenant` is null, from this node's copy of the catalog. */
  list(tenant: TenantId | null, countMax?: number, after?: string): DeclaredGroup[]
  /** Rejects with NOT_FOUND if there is no such group. */
  get(tenant: TenantId, name: string): Promise<DeclaredGroup>
  /** Resolves once every later publish on any node is collected. Rejects with CONFLICT if the name is taken. */
  create(tenant: TenantId, name: string, input: unknown): Promise<DeclaredGroup>
  /** Omitted settings keep their values. The filter cannot change. */
  update(tenant: TenantId, name: string, input: unknown): Promise<DeclaredGroup>
  /** Deletes the definition and the messages. Returns false if there was no such group. */
  delete(tenant: TenantId, name: string): Promise<boolean>
}

export function groupKeyOf({ tenant, name, filter }: Pick<GroupDefinition, 'tenant' | 'name' | 'filter'>): GroupKey {
  return { tenant, group: name, filter, ordered: false }
}
