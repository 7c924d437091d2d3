import type { MqttServiceClient } from '../../mqtt/index.ts'
import { cutMergedPage } from '../../mqtt/merge-pages.ts'
import type { StoredTenant } from '../../rpc/generated/diagnostics.ts'
import type { UnreachableNode } from '../../rpc/index.ts'
import type { DiagnosticsClient } from '../diagnostics/service/client.ts'

export interface TenantInfo extends StoredTenant {
  connections: number
}

/** One node's page of tenants, sorted by name. */
interface TenantParts {
  tenants: readonly (Pick<TenantInfo, 'tenant'> & Partial<TenantInfo>)[]
  /** The last tenant of this page if more follow, otherwise null. */
  until: string | null
}

export interface TenantList {
  tenants: TenantInfo[]
  /** The `after` value for the next page, or null on the last page. */
  next: string | null
  silent: UnreachableNode[]
}

/** Lists the tenants that have a connected client, stored data or their own settings. */
export class TenantLister {
  readonly #mqtt: MqttServiceClient
  readonly #diagnostics: DiagnosticsClient

  constructor(mqtt: MqttServiceClient, diagnostics: DiagnosticsClient) {
    this.#mqtt = mqtt
    this.#diagnostics = diagnostics
  }

  /** @param marked further tenants to list, in order. If more than a page exist, it must have more than a page. */
  async list(page: { after: string; limit: number }, marked: readonly string[] = []): Promise<TenantList> {
    const [open, stored] = await Promise.all([
      this.#mqtt.tenants(page),
      this.#diagnostics.all((stub) => stub.listStoredTenants(page)),
    ])
    const pages = [...open.answers, ...stored.answers].map(({ answer }) => answer)
    const own = marked.slice(0, page.limit)
    const more = { tenants: own.map((tenant) => ({ tenant })), until: marked.length > own.length ? own.at(-1)! : null }
    const silent = new Map([...open.silent, ...stored.silent].map((each) => [each.node, each]))
    return { ...mergeTenants([...pages, more], page.limit), silent: [...silent.values()] }
  }
}

/** Returns a cursor between `prefix` and all tenant names below it. `~` sorts after every character of a name. */
export function cursorBefore(prefix: string): string {
  return `${prefix.slice(0, -1)}${String.fromCharCode(prefix.charCodeAt(prefix.length - 1) - 1)}~`
}

/** Returns the number of a tenant's connections on the nodes that respond. */
export async function countConnections(mqtt: MqttServiceClient, tenant: string): Promise<number> {
  const { answers } = await mqtt.tenants({ after: cursorBefore(tenant), limit: 1 })
  const own = answers.flatMap(({ answer }) => answer.tenants).filter((each) => each.tenant === tenant)
  return own.reduce((sum, { connections }) => sum + connections, 0)
}

/**
 * Merges one page of the tenant list from each node, and sums each tenant's counts. If a node's page is cut short, that
 * node's counts for later tenants are missing. So the result ends at the earliest point where any page was cut.
 */
export function mergeTenants(pages: readonly TenantParts[], limit: number): Omit<TenantList, 'silent'> {
  const sums = new Map<string, TenantInfo>()
  for (const { tenant, ...part } of pages.flatMap(({ tenants }) => tenants)) {
    const sum = sums.get(tenant) ?? { tenant, connections: 0, sessions: 0, retained: 0, configured: false }
    for (const name of ['connections', 'sessions', 'retained'] as const) sum[name] += part[name] ?? 0
    sum.configured ||= part.configured ?? false
    sums.set(tenant, sum)
  }
  const ends = pages.map(({ until }) => until)
  const { items, next } = cutMergedPage(sums, ends, limit)
  return { tenants: items, next }
}
