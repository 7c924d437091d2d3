import type { Command } from 'commander'
import { DEFAULT_TENANT } from '../base/ids.ts'
import { withNode } from './common-options.ts'
import type { ShowFlags } from './output.ts'

/** The flags of commands that operate on one tenant. */
export interface TenantFlags extends ShowFlags {
  tenant: string
}

/** Adds `--tenant` and `--json`. @param description help text of `--tenant` */
export function withTenant(command: Command, description: string): Command {
  return withNode(command).option('--tenant <tenant>', description, DEFAULT_TENANT).option('--json', 'print JSON')
}

/** Returns the API path prefix of a tenant. */
export function tenantPath(tenant: string): string {
  return `/tenants/${encodeURIComponent(tenant)}`
}

export function clientPath(client: string, { tenant }: TenantFlags): string {
  return `${tenantPath(tenant)}/sessions/${encodeURIComponent(client)}`
}

/** Prefixes formatted output with the tenant's name, because an empty result often means the wrong tenant. */
export function withTenantTitle<Result>(
  { tenant }: TenantFlags,
  format: (result: Result) => string,
): (result: Result) => string {
  const hint = tenant === DEFAULT_TENANT ? ' (select another with --tenant)' : ''
  return (result) => `tenant ${tenant}${hint}\n${format(result)}`
}
