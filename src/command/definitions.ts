/** What the commands for a tenant's named definitions share: streams, groups, connectors and rules. */

import type { Result } from '../api-client/client.ts'
import { apiRequest, type CliApiRequest } from './api-client.ts'
import { type FlagsOf, Option } from './commander.ts'
import { type TenantCommand, WATCH, withTenantTitle } from './common-options.ts'
import { CommandError, EXIT } from './exit.ts'
import { type WatchFlags, watch } from './output.ts'
import type { Paged } from './pages.ts'
import type { NodeFlags } from './target.ts'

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

/** Fetches a page of definitions. A node of an earlier release refuses `limit`, and sends everything in one response. */
export function pageOrWholeList<Name extends Paged>(
  flags: NodeFlags,
  name: Name,
  request: CliApiRequest<Name>,
): Promise<Result<Name>> {
  const isFirst = (request as { query: { after?: string } }).query.after === undefined
  return apiRequest(flags, name, request).catch((error: unknown) => {
    if (!isFirst || !(error instanceof CommandError && error.message.includes('unknown field "limit"'))) throw error
    return apiRequest(flags, name, { ...request, query: {} })
  })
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
