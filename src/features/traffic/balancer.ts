import type { TenantId } from '../../domain/ids.ts'
import type { BalancerPlugin } from '../../plugin/index.ts'
import type { ServiceDirectory } from '../../rpc/index.ts'

export interface TrafficBalancerOptions {
  directory: ServiceDirectory
  /** This node's tags, by which traffic rules select the nodes that serve a tenant. */
  tags: readonly string[]
  /** The configured balancer plugin. Its redirect takes precedence over traffic rules. */
  plugin: BalancerPlugin
}

/**
 * Redirects clients to the nodes that the operator has assigned to their tenant in a traffic rule (MQTT 5.0 4.11). MQTT
 * 3.x clients cannot be redirected, so the rule's `otherwise` decides whether they are served here or rejected.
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
    const target = client.protocol === 5 ? directory.byKey(rule.tag, client.clientId) : null
    if (target === null && rule.otherwise === 'any') return null
    return { permanent: false, reference: target?.reference ?? null }
  }

  places(tenant: TenantId): boolean {
    const { directory, plugin } = this.#options
    return directory.ruleFor(tenant) !== null || plugin.places?.(tenant) === true
  }
}
