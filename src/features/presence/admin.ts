import type { Static } from '@sinclair/typebox'
import { BrokerError } from '../../base/errors.ts'
import { civilNow, requireCivilSettled } from '../../base/time/civil-time.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { TenantId } from '../../domain/ids.ts'
import { PRESENCE_PREFIX, type PresenceState, presenceStateOf, presenceTopic } from '../../domain/presence.ts'
import type { OfflineOrder, Position } from '../../presence/offline-window.ts'
import { type ScanStatus, SharedScans } from '../../presence/shared-scans.ts'
import { READ_BYTES_MAX, stateKeys } from '../../presence/state-keys.ts'
import { PAGE_MESSAGES_MAX, type Retain, topicKey } from '../../retain/index.ts'
import { isPresenceClient, type SettingsSource } from '../../tenant/index.ts'
import { quote } from '../messages/dto.ts'
import type { COUNTS, SCAN, STATES } from './schemas.ts'

/** Maximum reads of retained messages per request. It bounds the cost of a filter that few states match. */
const READS_MAX = 10
/** The quota of retained bytes counts as reached if a state of this size does not fit. */
const STATE_BYTES = 512

export interface PresenceQuery {
  /** Only clients in this state, or null for all. */
  online: boolean | null
  prefix: string
  /** The `next` cursor of the previous page, or empty for the first page. */
  after: string
  limit: number
}

export interface PresenceParts {
  retain: Pick<Retain, 'get' | 'match' | 'usage'>
  settings: Pick<SettingsSource, 'of'>
  clock: Clock
}

export type ScanReport = Static<typeof SCAN>

/** Reads the presence states of a tenant from their retained messages. */
export class PresenceAdmin {
  readonly #parts: PresenceParts
  readonly #scans: SharedScans

  constructor(parts: PresenceParts) {
    this.#parts = parts
    this.#scans = new SharedScans(parts.retain, parts.clock)
  }

  /** Drops what is kept of a deleted tenant. */
  forget(tenant: string): void {
    this.#scans.forget(tenant)
  }

  stop(): void {
    this.#scans.stop()
  }

  /** Returns the cluster's civil time, which the times of the states can be subtracted from. */
  async nowMs(): Promise<number> {
    await requireCivilSettled(this.#parts.clock)
    return civilNow(this.#parts.clock)
  }

  async show(tenant: TenantId, clientId: string): Promise<PresenceState> {
    if (!isPresenceClient(this.#patternsOf(tenant), clientId)) {
      throw new BrokerError(
        'NOT_FOUND',
        `Client ${quote(clientId)} has no presence state in tenant "${tenant}": its id matches no pattern of the tenant setting "presenceClientIds"`,
      )
    }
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
  ): Promise<Static<typeof STATES>> {
    const patterns = this.#patternsOf(tenant)
    const { start, has: hasPrefix } = stateKeys(tenant, prefix)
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
    for (let reads = 0; reads < READS_MAX && from !== null && hasPrefix(from); reads++) {
      await checkpoint()
      const messagesMax = online === null && reads === 0 ? Math.min(limit + 1, PAGE_MESSAGES_MAX) : PAGE_MESSAGES_MAX
      const request = { after: from, messagesMax, bytesMax: READ_BYTES_MAX }
      const page = await this.#parts.retain.match(tenant, `${PRESENCE_PREFIX}+`, request)
      for (const message of page.messages) {
        const key = topicKey(tenant, message.topic)
        if (clients.length === limit || !hasPrefix(key)) return pageUpTo(key)
        const state = presenceStateOf(message)
        if (state === null || !isPresenceClient(patterns, state.clientId)) continue
        if (online === null || state.online === online) clients.push(state)
      }
      from = page.next
    }
    return pageUpTo(from)
  }

  /** Counts the online and offline clients whose ids begin with `prefix`. */
  async count(tenant: TenantId, prefix: string): Promise<Static<typeof COUNTS>> {
    const { online, offline, ...status } = await this.#scans.count({
      tenant,
      patterns: this.#patternsOf(tenant),
      prefix,
    })
    return { online, offline, scan: this.#reportOf(tenant, status) }
  }

  /** Lists a page of offline states by their time. Until its scan is complete, the page is empty and `next` is `after`. */
  async listOffline(
    tenant: TenantId,
    order: OfflineOrder,
    { prefix, after, limit }: Omit<PresenceQuery, 'online'>,
  ): Promise<Static<typeof STATES> & { scan: ScanReport }> {
    const query = { tenant, patterns: this.#patternsOf(tenant), prefix, order, after: positionOf(after, order), limit }
    const { clients, hasMore, ...status } = await this.#scans.page(query)
    const last = clients.at(-1)
    const next = last === undefined ? after : cursorOf(last, order)
    return { clients, next: hasMore ? next : null, scan: this.#reportOf(tenant, status) }
  }

  #reportOf(tenant: TenantId, { ageMs, scanned, usage }: ScanStatus): ScanReport {
    const { retainTopicsMax, retainBytesMax } = this.#parts.settings.of(tenant)
    const quotaReached =
      usage !== null &&
      ((retainTopicsMax > 0 && usage.topics >= retainTopicsMax) || usage.bytes + STATE_BYTES > retainBytesMax)
    return { ageMs, scanned, quotaReached }
  }

  /**
   * Returns the tenant's `presenceClientIds`, and throws if presence is off. States that remain from a time when it was
   * on are no longer updated, so they are not shown.
   */
  #patternsOf(tenant: TenantId): readonly string[] {
    const { presence, presenceClientIds } = this.#parts.settings.of(tenant)
    if (!presence) {
      throw new BrokerError(
        'CONFLICT',
        `Presence is off for tenant "${tenant}": turn on the tenant setting "presence" (see \`flockmq settings\`)`,
      )
    }
    return presenceClientIds
  }
}

function cursorOf({ timeMs, clientId }: Position, order: OfflineOrder): string {
  return Buffer.from(`${order} ${timeMs} ${clientId}`).toString('base64url')
}

function positionOf(cursor: string, order: OfflineOrder): Position | null {
  if (cursor === '') return null
  const parts = /^(\S+) (-?\d{1,16}) (.*)$/s.exec(Buffer.from(cursor, 'base64url').toString())
  if (parts?.[1] === order) return { timeMs: Number(parts[2]), clientId: parts[3]! }
  throw new BrokerError('INVALID_ARGUMENT', '"after" must be the `next` cursor of a page with this "sort"')
}
