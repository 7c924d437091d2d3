import type { Static } from '@sinclair/typebox'
import { BrokerError } from '../../base/errors.ts'
import { isTenantName, type TenantId } from '../../domain/ids.ts'
import type { Retain } from '../../retain/index.ts'
import type { BroadcastResult } from '../../rpc/index.ts'
import { limitOf, type Quotas, RESOURCES, type Resource, type SettingsSource } from '../../tenant/index.ts'
import type { QUOTAS } from './schemas.ts'

/** A tenant's cluster-wide use of one resource: the current total, or the rate over the last second. */
export type QuotaInfo = Static<typeof QUOTAS>['quotas'][number] & { name: Resource }

export interface QuotaList extends Static<typeof QUOTAS> {
  quotas: QuotaInfo[]
}

export interface QuotaAdminOptions {
  nodes: { usage(tenant: TenantId): Promise<BroadcastResult<Usage>> }
  quotas: Pick<Quotas, 'usage'>
  settings: Pick<SettingsSource, 'of'>
  retain: Pick<Retain, 'usage'>
}

/**
 * How much of each quota a tenant uses on one node, by the name of the resource. The names are not a fixed set, because
 * a node of another release may report different resources.
 */
export type Usage = Readonly<Record<string, number>>

/** Validates the tenant name of a request for quota usage. */
export function parseTenant(tenant: unknown): TenantId {
  if (typeof tenant === 'string' && isTenantName(tenant)) return tenant as TenantId
  throw new BrokerError('INVALID_ARGUMENT', 'Cannot report quota usage: the request has no valid tenant name')
}

/** Reports a tenant's cluster-wide quota usage. */
export class QuotaAdmin {
  readonly #options: QuotaAdminOptions

  constructor(options: QuotaAdminOptions) {
    this.#options = options
  }

  localUsage(tenant: TenantId): Usage {
    return this.#options.quotas.usage(tenant)
  }

  async list(tenant: TenantId): Promise<QuotaList> {
    const { nodes, settings, retain } = this.#options
    const [{ answers, silent }, retained] = await Promise.all([
      nodes.usage(tenant),
      retain.usage(tenant).catch(unknownUsage),
    ])
    const limits = settings.of(tenant)
    const quotas = (Object.keys(RESOURCES) as Resource[]).map((name): QuotaInfo => {
      const limit = limitOf(limits, name)
      const used = answers.reduce((sum, { answer }) => sum + (answer[name] ?? 0), 0)
      return { name, kind: RESOURCES[name], used: Math.round(used), limit: limit === Infinity ? null : limit }
    })
    // Most quota usage is reported by the nodes. The number and size of retained messages are instead read from the
    // ranges that store them.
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
