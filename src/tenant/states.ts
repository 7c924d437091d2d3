import { SortedMap } from '../base/collections/sorted-map.ts'
import type { TenantId } from '../domain/ids.ts'
import { TenantInactive } from '../domain/refusals.ts'
import type { ApiCaller, TenantCheck } from '../rpc/access/api-access.ts'

export const TENANT_STATES = ['active', 'suspended', 'deleting'] as const
export type TenantState = (typeof TENANT_STATES)[number]

type Listener = (tenant: TenantId, state: TenantState) => void

/** Which tenants are suspended or being deleted, according to this process's copy of the cluster metadata. */
export class TenantStates implements TenantCheck {
  readonly catchUp: TenantCheck['catchUp']
  readonly #inactive = new SortedMap<string, Exclude<TenantState, 'active'>>()
  readonly #listeners = new Set<Listener>()
  readonly #onDeleted: ((tenant: TenantId) => void)[] = []

  constructor(catchUp: TenantCheck['catchUp'] = () => null) {
    this.catchUp = catchUp
  }

  of(tenant: string): TenantState {
    return this.#inactive.get(tenant) ?? 'active'
  }

  isActive(tenant: string): boolean {
    return !this.#inactive.has(tenant)
  }

  /** The tenants that are not active, in no order. There may be many, so no timer should visit them. */
  get inactive(): ReadonlyMap<string, Exclude<TenantState, 'active'>> {
    return this.#inactive
  }

  /** Returns the first `limit` tenants after `after` that are not active. */
  inactiveAfter(after: string, limit: number): string[] {
    return this.#inactive.keysAfter(after, limit)
  }

  /** Returns why the tenant's own clients and tokens are refused, or null if it is active. */
  refusal(tenant: string): TenantInactive | null {
    const state = this.#inactive.get(tenant)
    return state === undefined ? null : new TenantInactive(tenant, state)
  }

  /** Throws if the tenant is being deleted. Not even the operator may then store anything for it. */
  checkWritable(tenant: string): void {
    const refusal = this.#writeRefusal(tenant)
    if (refusal !== null) throw refusal
  }

  callRefusal({ tenant }: ApiCaller, changed: string | null): TenantInactive | null {
    if (tenant !== null) return this.refusal(tenant)
    return changed === null ? null : this.#writeRefusal(changed)
  }

  #writeRefusal(tenant: string): TenantInactive | null {
    return this.of(tenant) === 'deleting' ? new TenantInactive(tenant, 'deleting', 'CONFLICT') : null
  }

  /** Reports each later change, once it is in effect. Returns a function that unsubscribes. */
  watch(listener: Listener): () => void {
    this.#listeners.add(listener)
    return () => this.#listeners.delete(listener)
  }

  /** Registers a function that drops what this process has in memory of a deleted tenant. It may be called repeatedly. */
  onDeleted(forget: (tenant: TenantId) => void): void {
    this.#onDeleted.push(forget)
  }

  reportDeleted(tenant: TenantId): void {
    for (const forget of this.#onDeleted) forget(tenant)
  }

  set(tenant: TenantId, state: TenantState): void {
    if (state === this.of(tenant)) return
    // Refused clients cause events until the very end of a deletion.
    if (this.of(tenant) === 'deleting') this.reportDeleted(tenant)
    if (state === 'active') this.#inactive.delete(tenant)
    else this.#inactive.set(tenant, state)
    for (const listener of this.#listeners) listener(tenant, state)
  }
}
