import { quote } from '../../admin/messages/dto.ts'
import { BrokerError } from '../../base/errors.ts'
import type { TenantId } from '../../base/ids.ts'
import {
  PRESENCE_GATE,
  PRESENCE_PREFIX,
  type PresenceState,
  presenceStateOf,
  presenceTopic,
} from '../../base/presence.ts'
import { PAGE_MESSAGES_MAX, type Retain, topicKey } from '../../retain/index.ts'
import type { SettingsSource } from '../../tenant/index.ts'

/** Maximum reads of retained messages per request. It bounds the cost of a filter that few states match. */
const READS_MAX = 10
const READ_BYTES_MAX = 256 * 1024

export interface PresenceQuery {
  /** Only clients in this state, or null for all. */
  online: boolean | null
  prefix: string
  /** The `next` cursor of the previous page, or empty for the first page. */
  after: string
  limit: number
}

export interface PresenceParts {
  retain: Pick<Retain, 'get' | 'match'>
  settings: Pick<SettingsSource, 'of'>
  isOpen(gate: string): boolean
}

/** Reads the presence states of a tenant from their retained messages. */
export class PresenceAdmin {
  readonly #parts: PresenceParts

  constructor(parts: PresenceParts) {
    this.#parts = parts
  }

  async show(tenant: TenantId, clientId: string): Promise<PresenceState> {
    this.#checkIsOn(tenant)
    const message = await this.#parts.retain.get(tenant, presenceTopic(clientId))
    const state = message === null ? null : presenceStateOf(message)
    if (state !== null) return state
    throw new BrokerError(
      'NOT_FOUND',
      `Client ${quote(clientId)} has no presence state in tenant "${tenant}": it has not connected since presence was turned on, or its offline state has expired`,
    )
  }

  /**
   * Lists a page of states in the order of their topics. A page may be short or empty and still be followed by another.
   * @param checkpoint awaited between reads, so that other tenants' requests get their turn
   */
  async list(
    tenant: TenantId,
    { online, prefix, after, limit }: PresenceQuery,
    checkpoint: () => Promise<void>,
  ): Promise<{ clients: PresenceState[]; next: string | null }> {
    this.#checkIsOn(tenant)
    const start = topicKey(tenant, presenceTopic(prefix))
    // Without its level terminator, the key of the prefix begins the key of every id that has the prefix.
    const stem = start.subarray(0, -1)
    const hasPrefix = (key: Uint8Array) => stem.equals(key.subarray(0, stem.length))
    let from: Uint8Array | null = after === '' ? start : Buffer.from(after, 'base64url')
    if (!hasPrefix(from)) {
      throw new BrokerError(
        'INVALID_ARGUMENT',
        '"after" must be the `next` cursor of a page with this tenant and prefix',
      )
    }
    const clients: PresenceState[] = []
    const pageUpTo = (key: Uint8Array | null) => ({
      clients,
      next: key !== null && hasPrefix(key) ? Buffer.from(key).toString('base64url') : null,
    })
    const messagesMax = online === null ? Math.min(limit + 1, PAGE_MESSAGES_MAX) : PAGE_MESSAGES_MAX
    for (let reads = 0; reads < READS_MAX && from !== null && hasPrefix(from); reads++) {
      await checkpoint()
      const request = { after: from, messagesMax, bytesMax: READ_BYTES_MAX }
      const page = await this.#parts.retain.match(tenant, `${PRESENCE_PREFIX}+`, request)
      for (const message of page.messages) {
        const key = topicKey(tenant, message.topic)
        if (clients.length === limit || !hasPrefix(key)) return pageUpTo(key)
        const state = presenceStateOf(message)
        if (state !== null && (online === null || state.online === online)) clients.push(state)
      }
      from = page.next
    }
    return pageUpTo(from)
  }

  /** States that remain from a time when presence was on are no longer updated, so they are not shown. */
  #checkIsOn(tenant: TenantId): void {
    if (!this.#parts.isOpen(PRESENCE_GATE)) {
      throw new BrokerError(
        'UNAVAILABLE',
        `Presence is not recorded until the feature "${PRESENCE_GATE}" is enabled in the cluster: upgrade all nodes and release the feature gates (see \`flockmq gates\`)`,
      )
    }
    if (!this.#parts.settings.of(tenant).presence) {
      throw new BrokerError(
        'CONFLICT',
        `Presence is off for tenant "${tenant}": turn on the tenant setting "presence" (see \`flockmq settings\`)`,
      )
    }
  }
}
