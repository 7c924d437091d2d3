import type { Command } from 'commander'
import { DEFAULT_TENANT } from '../base/ids.ts'
import { withNode } from './common-options.ts'
import type { ShowFlags } from './output.ts'

/** Of commands about what belongs to a tenant. */
export interface TenantFlags extends ShowFlags {
  tenant: string
}

/** @param whose says what of the tenant it is about, such as `whose clients` */
export function withTenant(command: Command, whose: string): Command {
  return withNode(command).option('--tenant <tenant>', whose, DEFAULT_TENANT).option('--json', 'print JSON')
}

/** What the node tells of a tenant is below this. */
export function tenantPath(tenant: string): string {
  return `/tenants/${encodeURIComponent(tenant)}`
}

export function clientPath(client: string, { tenant }: TenantFlags): string {
  return `${tenantPath(tenant)}/sessions/${encodeURIComponent(client)}`
}
