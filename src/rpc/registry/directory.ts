import type { ServiceInstance, ServiceRegistry } from './contract.ts'
import { rendezvous } from './rendezvous.ts'

/** A traffic rule: tenants whose name begins with `prefix` are served by the service instances that have `tag`. */
export interface TrafficRule {
  /**
   * A rule applies to a tenant by name prefix, and the longest matching prefix wins. {@link EVERY_TENANT} applies to
   * tenants that match no other rule.
   */
  prefix: string
  tag: string
  /**
   * The fallback for when no service instance with the rule's tag can take a client. `any` serves the client on any
   * instance, and `none` refuses the client.
   */
  otherwise: 'any' | 'none'
}

/**
 * The value that the default traffic rule has in place of a tenant name prefix. That rule applies to tenants that match
 * no other rule. No tenant name can contain this character.
 */
export const EVERY_TENANT = '*'

/** Chooses which instances of a service serve a tenant, by rules that map tenant name prefixes to instance tags. */
export class ServiceDirectory {
  readonly #registry: ServiceRegistry
  readonly #service: string
  readonly #rules = new Map<string, TrafficRule>()

  constructor(registry: ServiceRegistry, service: string) {
    this.#registry = registry
    this.#service = service
  }

  /** Adds a traffic rule, replacing any rule with the same tenant name prefix. */
  set(rule: TrafficRule): void {
    this.#rules.set(rule.prefix, rule)
  }

  unset(prefix: string): void {
    this.#rules.delete(prefix)
  }

  /** All rules that assign tenants to tagged service instances, sorted by tenant name prefix. */
  get rules(): TrafficRule[] {
    return [...this.#rules.values()].sort((a, b) => (a.prefix < b.prefix ? -1 : 1))
  }

  /** Returns the rule that restricts the tenant to tagged service instances, or null if any instance may serve it. */
  ruleFor(tenant: string): TrafficRule | null {
    if (this.#rules.size === 0) return null
    for (let length = tenant.length; length > 0; length--) {
      const rule = this.#rules.get(tenant.slice(0, length))
      if (rule !== undefined) return rule
    }
    return this.#rules.get(EVERY_TENANT) ?? null
  }

  /** Returns the service instances that have this tag and accept new work. */
  tagged(tag: string): ServiceInstance[] {
    const instances = this.#registry.instances(this.#service)
    return instances.filter(({ tags, draining, weight }) => !draining && weight > 0 && tags.includes(tag))
  }

  /**
   * Chooses the instance to redirect a client to. All nodes make the same choice. Returns null if no candidate has a
   * Server Reference.
   */
  byKey(tag: string, clientId: string): ServiceInstance | null {
    return rendezvous(
      this.tagged(tag).filter(({ reference }) => reference !== null),
      clientId,
    )
  }
}
