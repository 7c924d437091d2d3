/** What the commands for a tenant's named definitions share: streams, groups, connectors and rules. */
import { type Command, Option } from 'commander'
import { type TenantFlags, WATCH, withTenantTitle } from './common-options.ts'
import { CommandError, EXIT } from './exit.ts'
import { type WatchFlags, watch } from './output.ts'

/** The timeout of a change, which waits for all nodes, and may create a range or work through many messages. */
export const CHANGE_MS_MAX = 60_000
const PAGE_LIMIT = 1_000

export type ListFlags = TenantFlags & WatchFlags & { allTenants?: boolean }

export function withListOptions(command: Command, plural: string): Command {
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

/** Fetches all pages of a list. A node of an earlier release refuses `limit`, and sends everything in one response. */
export async function allPages<Page extends { next: string | null }>(
  fetchPage: (query: { after?: string; limit?: number }) => Promise<Page>,
): Promise<Page[]> {
  let page = await fetchPage({ limit: PAGE_LIMIT }).catch((error: unknown) => {
    if (error instanceof CommandError && error.message.includes('unknown field "limit"')) return fetchPage({})
    throw error
  })
  const pages = [page]
  while (page.next) {
    page = await fetchPage({ after: page.next, limit: PAGE_LIMIT })
    pages.push(page)
  }
  return pages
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
