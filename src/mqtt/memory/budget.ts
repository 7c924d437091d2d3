/**
 * The one budget for the memory that the clients of a process hold. `README.md` has its rules.
 *
 * Hot path: every QoS 1 publish that is stored is charged and released once (bench: `persistent`).
 */

import type { TenantId } from '../../domain/ids.ts'
import { crossed, thresholds } from '../../domain/thresholds.ts'
import { KeptMessages } from './kept-messages.ts'
import { Turns } from './turns.ts'

/** Memory is short above this part of the budget. On the heap it is less, because garbage collection needs free space. */
const SHORT_SHARE = 1 / 2
const SHORT_HEAP_SHARE = 1 / 4
/** Above this part of the budget, even work that is slow in turns takes them. */
const NEARLY_FULL_SHARE = 3 / 4
/** The part of the budget that is then divided equally. It applies to each holder of a client, so it is small. */
const DIVIDED_SHARE = 1 / 8

/** An amount of memory, and the part of it that is on the JavaScript heap. The rest is in buffers. */
export interface MemorySize {
  readonly bytes: number
  readonly heapBytes: number
}

/** What a client sends, or what is sent to it. Each direction has its own shares, so a fleet cannot crowd out its back end. */
export type Direction = 'input' | 'output'

/** What one tenant's clients hold. It exists while the tenant has a connection. */
export class TenantMemory {
  readonly name: TenantId
  bytes = 0
  accounts = 0
  /** The number of accounts that hold something. */
  readonly holders: Record<Direction, number> = { input: 0, output: 0 }

  constructor(name: TenantId) {
    this.name = name
  }
}

export interface BudgetParts {
  monotonic(): number
  /** Called when the budget is exceeded. The call comes from a charge, so it must not close connections synchronously. */
  exceeded(): void
}

export class MemoryBudget implements MemorySize {
  bytes = 0
  heapBytes = 0
  isShort = false
  readonly kept = new KeptMessages(this)
  readonly turns: Turns
  readonly #parts: BudgetParts
  readonly #tenants = new Map<TenantId, TenantMemory>()
  /** The number of tenants that have a holder. */
  readonly #holdingTenants: Record<Direction, number> = { input: 0, output: 0 }
  #bytesMax = Number.POSITIVE_INFINITY
  #heapBytesMax = Number.POSITIVE_INFINITY

  constructor(parts: BudgetParts = { monotonic: () => 0, exceeded: () => {} }) {
    this.#parts = parts
    this.turns = new Turns(this, parts)
  }

  /** The used part of the budget, by whichever limit is nearer. Above 1, the budget is exceeded. */
  get load(): number {
    return Math.max(this.bytes / this.#bytesMax, this.heapBytes / this.#heapBytesMax)
  }

  get isNearlyFull(): boolean {
    return this.load > NEARLY_FULL_SHARE
  }

  setLimit({ bytes, heapBytes }: MemorySize): void {
    this.#bytesMax = bytes
    this.#heapBytesMax = heapBytes
    this.#changed()
  }

  /** Returns the record of a tenant for a new account, which must {@link leave} it. */
  join(name: TenantId): TenantMemory {
    const tenant = this.#tenants.get(name) ?? new TenantMemory(name)
    if (tenant.accounts++ === 0) this.#tenants.set(name, tenant)
    return tenant
  }

  leave(tenant: TenantMemory): void {
    if (--tenant.accounts === 0) this.#tenants.delete(tenant.name)
  }

  /** Charges objects on the heap and buffers to a tenant. Negative amounts release them. */
  charge(tenant: TenantMemory, heapBytes: number, bufferBytes: number): void {
    const bytes = heapBytes + bufferBytes
    tenant.bytes += bytes
    this.bytes += bytes
    this.heapBytes += heapBytes
    if (bytes > 0 || this.isShort) this.#changed()
    if (bytes < 0) this.turns.released()
  }

  /** Counts an account that begins or ceases to hold something. */
  countHolder(tenant: TenantMemory, direction: Direction, change: 1 | -1): void {
    const holders = (tenant.holders[direction] += change)
    if (holders === (change > 0 ? 1 : 0)) this.#holdingTenants[direction] += change
  }

  /** The share of each of the tenant's clients while memory is short. Tenants get equal parts, and so do their clients. */
  shareOf(tenant: TenantMemory, direction: Direction): number {
    return this.partOfTenant(direction) / (tenant.holders[direction] || 1)
  }

  partOfTenant(direction: Direction): number {
    const divided = Math.min(DIVIDED_SHARE * Math.min(this.#bytesMax, this.#heapBytesMax), thresholds.memoryShortBytes)
    return divided / (this.#holdingTenants[direction] || 1)
  }

  #changed(): void {
    const isShort =
      this.bytes > Math.min(SHORT_SHARE * this.#bytesMax, thresholds.memoryShortBytes) ||
      this.heapBytes > SHORT_HEAP_SHARE * this.#heapBytesMax
    if (isShort && !this.isShort) crossed('memoryShortBytes')
    this.isShort = isShort
    if (isShort && this.load > 1) this.#parts.exceeded()
  }
}
