import type { ServiceInstance, ServiceRegistry } from './contract.ts'
import { rendezvous } from './rendezvous.ts'

/**
 * A rule that assigns tenants to servers. Tenants whose name begins with `prefix` are served by the servers (service
 * instances) that are tagged with `tag`.
 */
export interface TrafficRule {
  /**
   * The rule applies to tenants whose name starts with this prefix. If several rules match a tenant, the longest prefix
   * wins. The special value {@link EVERY_TENANT} marks the default rule, for tenants that match no other.
   */
  prefix: string
  tag: string
  /**
   * A traffic rule sends a tenant's clients to the servers with a certain tag. If none of those is available, `any`
   * lets any server serve the clients, and `none` refuses them.
   */
  otherwise: 'any' | 'none'
}

/**
 * Used in place of a tenant name prefix to mark the default rule, which applies to tenants that match no other rule. It
 * cannot clash with a real prefix, because tenant names never contain `*`.
 */
export const EVERY_TENANT = '*'

/**
 * Decides which servers (instances of a service) may serve a tenant. Servers have tags, and each rule maps a prefix of
 * tenant names to one tag.
 */
export class ServiceDirectory {
  readonly #registry: ServiceRegistry
  readonly #service: string
  readonly #rules = new Map<string, TrafficRule>()

  constructor(registry: ServiceRegistry, service: string) {
    this.#registry = registry
    this.#service = service
  }

  /** Adds a rule that assigns tenants to servers. It replaces any rule for the same tenant name prefix. */
  set(rule: TrafficRule): void {
    this.#rules.set(rule.prefix, rule)
  }

  unset(prefix: string): void {
    this.#rules.delete(prefix)
  }

  /** All rules that say which servers may serve which tenants, sorted by the tenant name prefix that they apply to. */
  get rules(): TrafficRule[] {
    return [...this.#rules.values()].sort((a, b) => (a.prefix < b.prefix ? -1 : 1))
  }

  /** Returns the rule that says which servers may serve the tenant, or null if no rule applies and any server may. */
  ruleFor(tenant: string): TrafficRule | null {
    if (this.#rules.size === 0) return null
    for (let length = tenant.length; length > 0; length--) {
      const rule = this.#rules.get(tenant.slice(0, length))
      if (rule !== undefined) return rule
    }
    return this.#rules.get(EVERY_TENANT) ?? null
  }

  /**
   * Returns the servers (service instances) that have `tag` and accept new work: they are not draining and their weight
   * is above 0.
   */
  tagged(tag: string): ServiceInstance[] {
    const instances = this.#registry.instances(this.#service)
    return instances.filter(({ tags, draining, weight }) => !draining && weight > 0 && tags.includes(tag))
  }

  /**
   * Chooses the server to which a client is redirected, among those that have `tag`. All nodes make the same choice for
   * a client id. Returns null if none of them has an MQTT 5 Server Reference configured.
   */
  byKey(tag: string, clientId: string): ServiceInstance | null {
    return rendezvous(
      this.tagged(tag).filter(({ reference }) => reference !== null),
      clientId,
    )
  }
}
