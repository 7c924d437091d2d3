import type { TenantId } from '../../base/ids.ts'
import type { BalancerPlugin } from '../../plugin/index.ts'
import type { ServiceDirectory } from '../../rpc/index.ts'

export interface TrafficBalancerOptions {
  directory: ServiceDirectory
  /** Of this node. */
  tags: readonly string[]
  /** Is asked first. */
  plugin: BalancerPlugin
}

/**
 * Sends clients to the nodes that the rule of their tenant names (MQTT 5.0 4.11). Only MQTT 5 clients can be told where to:
 * others stay or are refused, as the rule says.
 */
export class TrafficBalancer implements BalancerPlugin {
  readonly #options: TrafficBalancerOptions

  constructor(options: TrafficBalancerOptions) {
    this.#options = options
  }

  redirect(client: Parameters<BalancerPlugin['redirect']>[0]): ReturnType<BalancerPlugin['redirect']> {
    const { directory, tags, plugin } = this.#options
    const chosen = plugin.redirect(client)
    if (chosen !== null) return chosen
    const rule = directory.ruleFor(client.tenant)
    if (rule === null || tags.includes(rule.tag)) return null
    const place = client.protocol === 5 ? directory.byKey(rule.tag, client.clientId) : null
    if (place === null && rule.otherwise === 'any') return null
    return { permanent: false, reference: place?.reference ?? null }
  }

  places(tenant: TenantId): boolean {
    const { directory, plugin } = this.#options
    return directory.ruleFor(tenant) !== null || plugin.places?.(tenant) === true
  }
}
