/** What the commands for a tenant's named definitions share: streams, groups, connectors and rules. */

import { type FlagsOf, Option } from './commander.ts'
import { type TenantCommand, WATCH, withTenantTitle } from './common-options.ts'
import { CommandError, EXIT } from './exit.ts'
import { type WatchFlags, watch } from './output.ts'

/** The timeout of a change, which waits for all nodes, and may create a range or work through many messages. */
export const CHANGE_MS_MAX = 60_000
export const PAGE_DEFINITIONS = 1_000

export type ListFlags = FlagsOf<typeof withListOptions>

export function withListOptions(command: TenantCommand, plural: string) {
  return command
    .addOption(new Option('--all-tenants', `list the ${plural} of all tenants`).conflicts('tenant'))
    .option(...WATCH)
}

/** @param query receives the tenant, or null for all tenants */
export async function listDefinitions<Found>(
  flags: ListFlags,
  query: (scope: string | null) => Promise<Found>,
  formatList: (found: Found, allTenants: boolean) => string,
): Promise<number> {
  const all = flags.allTenants === true
  const format = (found: Found) => formatList(found, all)
  await watch(flags, {
    query: () => query(all ? null : flags.tenant),
    format: all ? format : withTenantTitle(flags, format),
  })
  return EXIT.ok
}

export async function showDefinition<Found>(
  flags: WatchFlags,
  query: () => Promise<Found>,
  format: (found: Found) => string,
): Promise<number> {
  await watch(flags, { query, format })
  return EXIT.ok
}

/** Refuses an update that sets no field. `hint` names the flags that would. */
export function requireChange(body: object, hint: string): void {
  if (Object.values(body).every((value) => value === undefined))
    throw new CommandError(EXIT.usage, `Nothing to change: give ${hint}`)
}
