import { SortedMap } from '../base/collections/sorted-map.ts'
import type { TenantId } from '../domain/ids.ts'
import type { Applied, RangeDescriptor, RangeObserver, Reader } from '../kv/range/coprocessor.ts'
import type { RangeBytes } from '../tenant/usage/range-bytes.ts'
import { UsageView } from '../tenant/usage/usage-view.ts'
import type { RetainStats } from './contract.ts'
import { lastValueOwner, tenantOfStart, usageIndexStart } from './store/schema.ts'
import { readAllUsage, type Usage, type UsageUpdate } from './store/usage-index.ts'

interface RangeUsage {
  /** The sum of `tenants`. */
  total: Usage
  /** The retained message usage of each tenant in this range. Tenants without retained messages are omitted. */
  tenants: SortedMap<TenantId, Usage>
  /** The same for the last values of rules. */
  lastValues: Map<TenantId, Usage>
  lastValuesTotal: Usage
}

/**
 * Tracks the number and size of the retained messages in the ranges that are open on this node. It is used for metrics
 * and bills, never for quotas.
 */
export class RetainObserver implements RangeObserver<UsageUpdate> {
  readonly bytes: RangeBytes = {
    bytesIn: (range, tenant) => this.#ranges.get(range)?.tenants.get(tenant)?.bytes ?? 0,
    tenantsIn: (range) => this.#ranges.get(range)?.tenants.keys() ?? [],
    onChange: () => {},
  }
  readonly #ranges = new Map<string, RangeUsage>()
  readonly #listeners = new Set<(tenant: TenantId) => void>()

  watchTenants(listener: (tenant: TenantId) => void): () => void {
    this.#listeners.add(listener)
    return () => this.#listeners.delete(listener)
  }

  opened(range: RangeDescriptor, reader: Reader): void {
    this.closed(range)
    const counted = readAllUsage(reader, range)
    if (counted !== null) this.#note(range.id, counted)
  }

  applied(range: RangeDescriptor, { effects }: Applied<UsageUpdate>): void {
    for (const counted of effects) this.#note(range.id, counted)
  }

  /**
   * After a range split, starts tracking the number and size of the retained messages in the new range. Stops tracking
   * `parent` if its key span is now too narrow to store those counters. Otherwise `parent` recounts its messages and
   * reports them later.
   */
  split(parent: RangeDescriptor, child: RangeDescriptor, reader: Reader): void {
    if (usageIndexStart(parent) === null) this.closed(parent)
    this.opened(child, reader)
  }

  /**
   * After a range merge, stops tracking the retained messages of `right`, which no longer exists. The merged range
   * recounts its messages and reports the new totals later.
   */
  merged(_left: RangeDescriptor, right: RangeDescriptor): void {
    this.closed(right)
  }

  closed(range: RangeDescriptor): void {
    this.#ranges.delete(range.id)
  }

  stats(led?: ReadonlySet<string>): RetainStats {
    const sum = { topics: 0, bytes: 0 }
    for (const { total } of this.#held(led)) add(sum, total)
    return sum
  }

  countLastValues(led: ReadonlySet<string>): number {
    let count = 0
    for (const { lastValuesTotal } of this.#held(led)) count += lastValuesTotal.topics
    return count
  }

  tenants(led?: ReadonlySet<string>): Map<TenantId, RetainStats> {
    const sums = new Map<TenantId, RetainStats>()
    for (const { tenants } of this.#held(led)) {
      for (const [tenant, usage] of tenants) sums.set(tenant, add(sums.get(tenant) ?? { topics: 0, bytes: 0 }, usage))
    }
    return sums
  }

  view(led?: ReadonlySet<string>): UsageView<RetainStats> {
    return new UsageView(this.#held(led))
  }

  #held(led?: ReadonlySet<string>): RangeUsage[] {
    return [...this.#ranges].filter(([range]) => led?.has(range) ?? true).map(([, held]) => held)
  }

  #note(range: string, { total, tenants: changed, wasReset }: UsageUpdate): void {
    if (wasReset) for (const tenant of this.bytes.tenantsIn(range)) this.bytes.onChange(range, tenant)
    const known = wasReset ? undefined : this.#ranges.get(range)
    const usage: RangeUsage = known ?? {
      total,
      tenants: new SortedMap(),
      lastValues: new Map(),
      lastValuesTotal: { topics: 0, bytes: 0 },
    }
    for (const { tenant, topics, bytes } of changed) {
      const name = tenantOfStart(tenant)
      const usages = lastValueOwner(name) === null ? usage.tenants : usage.lastValues
      if (usages === usage.tenants) this.bytes.onChange(range, name)
      const before = usages.get(name)
      if (usages === usage.lastValues) add(usage.lastValuesTotal, minus({ topics, bytes }, before))
      else if (before === undefined && topics > 0) for (const listener of this.#listeners) listener(name)
      if (topics === 0) usages.delete(name)
      else usages.set(name, { topics, bytes })
    }
    usage.total = minus(total, usage.lastValuesTotal)
    this.#ranges.set(range, usage)
  }
}

function minus({ topics, bytes }: Usage, other: Usage | undefined): Usage {
  return { topics: topics - (other?.topics ?? 0), bytes: bytes - (other?.bytes ?? 0) }
}

function add(sum: RetainStats, { topics, bytes }: Usage): RetainStats {
  sum.topics += topics
  sum.bytes += bytes
  return sum
}
