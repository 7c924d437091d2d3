import { BrokerError } from '../../base/errors.ts'
import { sortsAfter, TopKStrings } from '../../base/top-k.ts'
import type { InboxUsage } from '../../inbox/index.ts'
import type { RetainStats } from '../../retain/index.ts'
import type { AdminRpc } from '../../rpc/admin-rpc.ts'
import type { ClusterBroadcast } from '../../rpc/broadcast.ts'
import type { SettingsSource } from '../../tenant/index.ts'
import { PAGE_MAX } from './rpc-handlers.ts'
import type { SessionAdmin } from './sessions.ts'
import { mergeTenants, type TenantList, type TenantParts } from './views.ts'

const STORED_TENANTS_REQUEST = 'tenants-stored'

export interface TenantListerOptions {
  control: Pick<AdminRpc, 'handle'>
  /** Sends the request for the tenant list to all nodes, because any node may lead ranges that hold tenant data. */
  broadcast: ClusterBroadcast
  sessions: Pick<SessionAdmin, 'requestAll'>
  services: {
    storedByTenant(): { sessions: ReadonlyMap<string, InboxUsage>; retained: ReadonlyMap<string, RetainStats> }
  }
  settings: Pick<SettingsSource, 'named'>
}

interface Page {
  after: string
  limit: number
}

/** Lists the tenants that have a connected client, stored data or their own settings. */
export class TenantLister {
  readonly #options: TenantListerOptions

  constructor(options: TenantListerOptions) {
    this.#options = options
    options.control.handle(STORED_TENANTS_REQUEST, ({ after, limit }) => {
      const validLimit = typeof limit === 'number' && Number.isInteger(limit) && limit >= 1 && limit <= PAGE_MAX
      if (validLimit && typeof after === 'string') return this.#localTenants({ after, limit })
      throw new BrokerError('INVALID_ARGUMENT', `Invalid "${STORED_TENANTS_REQUEST}" request from another node`)
    })
  }

  async list(page: Page): Promise<TenantList> {
    const { sessions, broadcast } = this.#options
    const [open, stored] = await Promise.all([
      sessions.requestAll({ ask: 'tenants', ...page }),
      broadcast.request<TenantParts>({ ask: STORED_TENANTS_REQUEST, ...page }),
    ])
    const pages = [...open.answers, ...stored.answers].map(({ answer }) => answer)
    const silent = new Map([...open.silent, ...stored.silent].map((each) => [each.node, each]))
    return { ...mergeTenants(pages, page.limit), silent: [...silent.values()] }
  }

  /**
   * Lists the tenants that have data in the ranges that this node leads, or an entry in this node's settings. Other
   * nodes may list different tenants.
   */
  #localTenants({ after, limit }: Page): TenantParts {
    const { sessions, retained } = this.#options.services.storedByTenant()
    const configured = this.#options.settings.named()
    const first = new TopKStrings(limit)
    const isNext = sortsAfter(after)
    for (const tenant of new Set([...sessions.keys(), ...retained.keys(), ...configured])) {
      if (isNext(tenant)) first.add(tenant)
    }
    const { texts, more } = first.finish()
    const tenants = texts.map((tenant) => ({
      tenant,
      sessions: sessions.get(tenant)?.sessions ?? 0,
      retained: retained.get(tenant)?.topics ?? 0,
      configured: configured.has(tenant),
    }))
    return { tenants, until: more ? texts.at(-1)! : null }
  }
}
