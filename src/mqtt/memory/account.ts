import type { TenantId } from '../../domain/ids.ts'
import type { Message } from '../../domain/message.ts'
import type { Direction, MemoryBudget, TenantMemory } from './budget.ts'
import { keptBytes } from './kept-messages.ts'

/** What one client holds in one direction. Each part of its connection charges what it allocates. */
export class MemoryAccount {
  readonly budget: MemoryBudget
  tenant: TenantMemory
  readonly #direction: Direction
  #heapBytes = 0
  #bufferBytes = 0
  /** The messages and payloads that it keeps. The budget counts each of them once, however many clients keep it. */
  #keptBytes = 0
  #isHolder = false
  #isClosed = false

  constructor(budget: MemoryBudget, direction: Direction) {
    this.budget = budget
    this.#direction = direction
    this.tenant = budget.join('' as TenantId)
  }

  get bytes(): number {
    return this.#heapBytes + this.#bufferBytes + this.#keptBytes
  }

  /** What each part of the connection may hold before it waits. It may always hold one message. */
  get shareBytes(): number {
    return this.budget.isShort ? this.budget.shareOf(this.tenant, this.#direction) : Number.POSITIVE_INFINITY
  }

  /** True while memory is short and the client's tenant holds more than its part. */
  get isCrowded(): boolean {
    return this.budget.isShort && this.tenant.bytes > this.budget.partOfTenant(this.#direction)
  }

  /** Charges objects on the heap and buffers. Negative amounts release them. */
  charge(heapBytes: number, bufferBytes = 0): void {
    if (this.#isClosed) return
    this.#heapBytes += heapBytes
    this.#bufferBytes += bufferBytes
    this.#countHolder(this.bytes > 0)
    this.budget.charge(this.tenant, heapBytes, bufferBytes)
  }

  /** Keeps a message that other clients may keep too, until {@link drop}. Its bytes may be replaced by equal ones. */
  keep(message: Message): void {
    this.budget.kept.keep(this.tenant, message)
    this.#countKept(keptBytes(message))
  }

  drop(message: Message): void {
    this.#countKept(-keptBytes(message))
    this.budget.kept.drop(message)
  }

  /** Returns the process's one copy of a message's large payload, and keeps it until {@link dropBytes}. */
  keepBytes(bytes: Uint8Array, timestamp: number): Uint8Array {
    this.#countKept(bytes.length)
    return this.budget.kept.keepBytes(this.tenant, bytes, timestamp)
  }

  /** Like {@link keepBytes}, for bytes that the caller overwrites later. */
  keepCopy(bytes: Uint8Array): Uint8Array {
    this.#countKept(bytes.length)
    return this.budget.kept.keepCopy(this.tenant, bytes)
  }

  dropBytes(bytes: Uint8Array): void {
    this.#countKept(-bytes.length)
    this.budget.kept.dropBytes(bytes)
  }

  /** Called when the client has authenticated. It keeps no message before that. */
  moveTo(name: TenantId): void {
    if (this.#isClosed) return
    const [heapBytes, bufferBytes] = [this.#heapBytes, this.#bufferBytes]
    this.charge(-heapBytes, -bufferBytes)
    this.budget.leave(this.tenant)
    this.tenant = this.budget.join(name)
    this.charge(heapBytes, bufferBytes)
  }

  /** Releases what is still charged, because the requests of a closed connection may never end. Kept messages must be dropped. */
  close(): void {
    if (this.#isClosed) return
    this.charge(-this.#heapBytes, -this.#bufferBytes)
    this.#countHolder(false)
    this.#isClosed = true
    this.budget.leave(this.tenant)
  }

  #countKept(bytes: number): void {
    this.#keptBytes += bytes
    if (!this.#isClosed) this.#countHolder(this.bytes > 0)
    if (bytes < 0) this.budget.turns.released()
  }

  #countHolder(isHolder: boolean): void {
    if (isHolder === this.#isHolder) return
    this.#isHolder = isHolder
    this.budget.countHolder(this.tenant, this.#direction, isHolder ? 1 : -1)
  }
}
