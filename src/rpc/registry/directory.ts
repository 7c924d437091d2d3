import type { ServiceInstance, ServiceRegistry } from './contract.ts'
import { rendezvous } from './rendezvous.ts'

/** Tenants whose name begins with `prefix` are served by instances with `tag`. */
export interface TrafficRule {
  /** The longest matching prefix wins. {@link EVERY_TENANT} applies to tenants that match no other rule. */
  prefix: string
  tag: string
  /** What to do if a client cannot be redirected to a tagged instance: serve it on any instance, or refuse it. */
  otherwise: 'any' | 'none'
}

/** The prefix of the default rule. No tenant name can contain it. */
export const EVERY_TENANT = '*'

/** Applies traffic rules to choose the instances of one service that serve a tenant. */
export class ServiceDirectory {
  readonly #registry: ServiceRegistry
  readonly #service: string
  readonly #rules = new Map<string, TrafficRule>()

  constructor(registry: ServiceRegistry, service: string) {
    this.#registry = registry
    this.#service = service
  }

  /** Adds a rule, replacing any with the same prefix. */
  set(rule: TrafficRule): void {
    this.#rules.set(rule.prefix, rule)
  }

  unset(prefix: string): void {
    this.#rules.delete(prefix)
  }

  /** All rules, sorted by prefix. */
  get rules(): TrafficRule[] {
    return [...this.#rules.values()].sort((a, b) => (a.prefix < b.prefix ? -1 : 1))
  }

  /** Returns the tenant's rule, or null if any instance may serve it. */
  ruleFor(tenant: string): TrafficRule | null {
    if (this.#rules.size === 0) return null
    for (let length = tenant.length; length > 0; length--) {
      const rule = this.#rules.get(tenant.slice(0, length))
      if (rule !== undefined) return rule
    }
    return this.#rules.get(EVERY_TENANT) ?? null
  }

  /** Returns the instances with this tag that accept new work. */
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
