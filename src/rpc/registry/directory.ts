import type { ServiceInstance, ServiceRegistry } from './contract.ts'
import { rendezvous } from './rendezvous.ts'

/** Tenants whose name begins with `prefix` are served by instances with `tag`. */
export interface TrafficRule {
  /** Of several that fit, the longest counts. {@link EVERY_TENANT}: those that no other fits. */
  prefix: string
  tag: string
  /** What becomes of clients that cannot be sent to such an instance: any other one serves them, or none. */
  otherwise: 'any' | 'none'
}

/** In place of a prefix. No tenant's name has it. */
export const EVERY_TENANT = '*'

/** Which instances of one service are for which tenants. */
export class ServiceDirectory {
  readonly #registry: ServiceRegistry
  readonly #service: string
  readonly #rules = new Map<string, TrafficRule>()

  constructor(registry: ServiceRegistry, service: string) {
    this.#registry = registry
    this.#service = service
  }

  /** Adds the rule, or replaces that of its prefix. */
  set(rule: TrafficRule): void {
    this.#rules.set(rule.prefix, rule)
  }

  unset(prefix: string): void {
    this.#rules.delete(prefix)
  }

  /** By prefix. */
  get rules(): TrafficRule[] {
    return [...this.#rules.values()].sort((a, b) => (a.prefix < b.prefix ? -1 : 1))
  }

  /** Null: any instance serves the tenant. */
  ruleFor(tenant: string): TrafficRule | null {
    if (this.#rules.size === 0) return null
    for (let length = tenant.length; length > 0; length--) {
      const rule = this.#rules.get(tenant.slice(0, length))
      if (rule !== undefined) return rule
    }
    return this.#rules.get(EVERY_TENANT) ?? null
  }

  /** Those that take new work. */
  tagged(tag: string): ServiceInstance[] {
    const instances = this.#registry.instances(this.#service)
    return instances.filter(({ tags, draining, weight }) => !draining && weight > 0 && tags.includes(tag))
  }

  /** Where a client is to go, the same on every node; null: it cannot be told of any. */
  byKey(tag: string, clientId: string): ServiceInstance | null {
    return rendezvous(
      this.tagged(tag).filter(({ reference }) => reference !== null),
      clientId,
    )
  }
}
