import type { TenantId } from '../domain/ids.ts'
import { PRESENCE_PREFIX, presenceStateOf } from '../domain/presence.ts'
import { PAGE_MESSAGES_MAX, type Retain, type RetainStats } from '../retain/index.ts'
import { isPresenceClient } from '../tenant/index.ts'
import { OFFLINE_ORDERS, type OfflineOrder, OfflineWindow, type Position } from './offline-window.ts'
import { READ_BYTES_MAX, stateKeys } from './state-keys.ts'

export interface ScanScope {
  tenant: TenantId
  /** The tenant's `presenceClientIds`. */
  patterns: readonly string[]
  prefix: string
  /** Where the scan's only window begins. With null, it has a window at the start of each order. */
  from: { order: OfflineOrder; after: Position } | null
}

/** One pass over retained states, which counts them and collects offline ones. Benchmark: bench/micro/presence.ts. */
export class PresenceScan {
  online = 0
  offline = 0
  /** The retained messages read so far, including those that do not count. */
  scanned = 0
  /** The tenant's retained messages at the end of the scan, and null before. */
  usage: RetainStats | null = null
  readonly windows: ReadonlyMap<OfflineOrder, OfflineWindow>
  readonly #scope: ScanScope
  readonly #keys: ReturnType<typeof stateKeys>
  #next: Uint8Array | null

  constructor(scope: ScanScope) {
    const { tenant, prefix, from } = scope
    const orders = from === null ? OFFLINE_ORDERS : [from.order]
    this.windows = new Map(orders.map((order) => [order, new OfflineWindow(order, from?.after ?? null)]))
    this.#scope = scope
    this.#keys = stateKeys(tenant, prefix)
    this.#next = this.#keys.start
  }

  /** Reads one page, and returns true if the scan is complete. A step that fails can be repeated. */
  async step(retain: Pick<Retain, 'match' | 'usage'>): Promise<boolean> {
    const { tenant, patterns, prefix } = this.#scope
    if (this.#next !== null) {
      const request = { after: this.#next, messagesMax: PAGE_MESSAGES_MAX, bytesMax: READ_BYTES_MAX }
      const { messages, next } = await retain.match(tenant, `${PRESENCE_PREFIX}+`, request)
      for (const message of messages) {
        const state = presenceStateOf(message)
        if (state === null || !state.clientId.startsWith(prefix) || !isPresenceClient(patterns, state.clientId))
          continue
        if (state.online) this.online++
        else {
          this.offline++
          for (const window of this.windows.values()) window.add(state)
        }
      }
      this.scanned += messages.length
      this.#next = next !== null && this.#keys.has(next) ? next : null
      if (this.#next !== null) return false
    }
    this.usage = await retain.usage(tenant)
    for (const window of this.windows.values()) window.trim()
    return true
  }
}
