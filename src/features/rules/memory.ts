import { BackgroundTask } from '../../base/scheduling/background-task.ts'
import { type Clock, type Random, randomName } from '../../base/time/clock.ts'
import type { TenantId } from '../../domain/ids.ts'
import { type LastValueResult, type LastValueStep, NO_VALUE } from '../../retain/index.ts'

const RETRY_MS = 1_000
const RETRIES_PER_STEP = 4_096
/** Maximum records that wait to be erased after a failed write. Their messages were not acknowledged. */
const STALE_MAX = 100_000
const ID_LENGTH = 12

export type Claim = Extract<LastValueStep, { op: 'claim' }>
export type Settlement = Extract<LastValueStep, { op: 'settle' }>

export interface MemoryParts {
  clock: Clock
  random: Random
  step(tenant: TenantId, key: string, step: LastValueStep): Promise<LastValueResult>
}

/** Returns the step that erases a record, unless it has this value. */
export function erasure(value: string = NO_VALUE, id = ''): Settlement {
  return { op: 'settle', id, value, last: NO_VALUE, traits: 0, isPending: false }
}

/** One process's access to the stored memory of `changed`. It handles failed writes. */
export class ChangeMemory {
  /** Set when a caller has stopped waiting for a response, and cleared by the next response. */
  isDown = false
  readonly #parts: MemoryParts
  /** The records that may have an outdated value, each with the step that erases it. */
  readonly #stale = new Map<string, { tenant: TenantId; step: Settlement }>()
  readonly #retries: BackgroundTask

  constructor(parts: MemoryParts) {
    this.#parts = parts
    this.#retries = new BackgroundTask(parts.clock, () => this.#retry())
  }

  newId(): string {
    return randomName(this.#parts.random, ID_LENGTH)
  }

  /** Resolves with null if the record cannot be read or trusted. Never rejects. */
  async read(tenant: TenantId, key: string, step: Exclude<LastValueStep, Settlement>): Promise<LastValueResult | null> {
    if (this.isDown || this.#stale.has(key)) return null
    try {
      const result = await this.#parts.step(tenant, key, step)
      this.isDown = false
      return result
    } catch {
      return null
    }
  }

  /** Resolves with the error if the step may not have been applied. The record is then erased as soon as possible. */
  async settle(tenant: TenantId, key: string, step: Settlement): Promise<Error | null> {
    try {
      await this.#parts.step(tenant, key, step)
      this.isDown = false
      return null
    } catch (error) {
      // Only the first failure can have a claim to end, because a stale record is not claimed.
      const id = this.#stale.get(key)?.step.id ?? (step.isPending ? '' : step.id)
      if (this.#stale.size < STALE_MAX) this.#stale.set(key, { tenant, step: erasure(NO_VALUE, id) })
      this.#retries.wake(RETRY_MS)
      return error as Error
    }
  }

  /** Gives up the retries for a deleted tenant. */
  forget(tenant: string): void {
    for (const [name, stale] of this.#stale) if (stale.tenant === tenant) this.#stale.delete(name)
  }

  stop(): void {
    this.#retries.stop()
  }

  async #retry(): Promise<number | null> {
    const erasures = [...this.#stale].slice(0, RETRIES_PER_STEP).map(async ([key, stale]) => {
      const error = await this.settle(stale.tenant, key, stale.step)
      if (error === null && this.#stale.get(key) === stale) this.#stale.delete(key)
    })
    await Promise.all(erasures)
    return this.#stale.size > 0 ? RETRY_MS : null
  }
}
