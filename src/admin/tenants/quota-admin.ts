import { isTenantName } from '../../auth/index.ts'
import { BrokerError } from '../../base/errors.ts'
import type { TenantId } from '../../base/ids.ts'
import type { Retain } from '../../retain/index.ts'
import type { AdminRpc } from '../../rpc/admin-rpc.ts'
import type { ClusterBroadcast, UnreachableNode } from '../../rpc/broadcast.ts'
import { limitOf, type Quotas, RESOURCES, type Resource, type SettingsSource } from '../../tenant/index.ts'

/** A tenant's cluster-wide use of one resource: the current total, or the rate over the last second. */
export interface QuotaInfo {
  /**
   * The name of the resource, such as `connections`. The setting that limits it has the suffix `Max`: `connectionsMax`.
   */
  name: Resource
  kind: 'total' | 'rate'
  /** The tenant's usage of the resource, or null if the ranges that count it do not respond. */
  used: number | null
  /** The tenant's quota for the resource, or null if it is unlimited. */
  limit: number | null
}

export interface QuotaList {
  tenant: TenantId
  quotas: QuotaInfo[]
  /** Nodes that did not respond. The tenant's usage on them is missing from the result. */
  silent: UnreachableNode[]
}

export interface QuotaAdminOptions {
  broadcast: ClusterBroadcast
  settings: Pick<SettingsSource, 'of'>
  retain: Pick<Retain, 'usage'>
}

type Usage = Record<Resource, number>

/** Registers the handler that reports a tenant's usage on this node. */
export function handleQuotaRequests(control: Pick<AdminRpc, 'handle'>, quotas: Pick<Quotas, 'usage'>): void {
  control.handle('quotas', ({ tenant }) => {
    if (typeof tenant === 'string' && isTenantName(tenant)) return quotas.usage(tenant as TenantId)
    throw new BrokerError('INVALID_ARGUMENT', 'Cannot report quota usage: the request has no valid tenant name')
  })
}

/** Reports a tenant's cluster-wide quota usage. */
export class QuotaAdmin {
  readonly #options: QuotaAdminOptions

  constructor(options: QuotaAdminOptions) {
    this.#options = options
  }

  async list(tenant: TenantId): Promise<QuotaList> {
    const { broadcast, settings, retain } = this.#options
    const [{ answers, silent }, retained] = await Promise.all([
      broadcast.request<Usage>({ ask: 'quotas', tenant }),
      retain.usage(tenant).catch(unknownUsage),
    ])
    const limits = settings.of(tenant)
    const quotas = (Object.keys(RESOURCES) as Resource[]).map((name): QuotaInfo => {
      const limit = limitOf(limits, name)
      const used = answers.reduce((sum, { answer }) => sum + (answer[name] ?? 0), 0)
      return { name, kind: RESOURCES[name], used: Math.round(used), limit: limit === Infinity ? null : limit }
    })
    // The usage of retained messages comes from the ranges that store them, not from the nodes' usage reports.
    const kept = new Map<Resource, number | null>([
      ['retainTopics', retained.topics],
      ['retainBytes', retained.bytes],
    ])
    const usedOf = ({ name, used }: QuotaInfo) => (kept.has(name) ? kept.get(name)! : used)
    return { tenant, quotas: quotas.map((each) => ({ ...each, used: usedOf(each) })), silent }
  }
}

function unknownUsage(error: unknown): { topics: null; bytes: null } {
  if (error instanceof BrokerError) return { topics: null, bytes: null }
  throw error
}
