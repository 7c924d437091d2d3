import { BrokerError } from '../base/errors.ts'
import { toCivil } from '../base/time/civil-time.ts'
import type { Clock } from '../base/time/clock.ts'
import type { TenantId } from '../domain/ids.ts'
import { isShared, isValidTopicFilter, isValidTopicName } from '../domain/topic.ts'
import type { ReservedTopics } from '../events/index.ts'
import type { KeySpace } from '../kv/client/client.ts'
import { laterStart } from '../kv/engine/bytes.ts'
import type {
  CancelOutcome,
  DelayedMessage,
  DelayedRestoreOutcome,
  DelayedScan,
  DelayedSummary,
  DelayedUsage,
} from './contract.ts'
import { storedDueMs } from './due-time.ts'
import { type DelayedRanges, mutate, read } from './ranges.ts'
import type { AddCommand } from './store/codec.ts'
import { type DelayedQueryResult, type Row, SCAN_ROWS_MAX } from './store/queries.ts'
import {
  decodeRecord,
  dueMsOf,
  encodeRecord,
  formatId,
  type MessageRecord,
  tenantEnd,
  tenantStart,
} from './store/schema.ts'
import { type DelayedTopic, isDelayedTopic } from './topic.ts'

export interface DelayedAdd extends MessageRecord, Pick<DelayedTopic, 'delayMs' | 'atMs'> {
  limits: { delayedMessagesMax: number; delayedBytesMax: number }
  dedup: AddCommand['dedup']
}

export interface DelayedClientParts {
  clock: Clock
  reservedTopics: Pick<ReservedTopics, 'has'>
}

/**
 * The stored delayed messages of the whole cluster, on a node with any roles. It validates requests, and sends them to
 * the range of their tenant. Reads are linearizable. The first write creates the key space: until then, reads return
 * nothing and create nothing.
 *
 * Errors: INVALID_ARGUMENT for a malformed id, cursor or filter; NO_QUORUM; OVERLOADED.
 */
export class DelayedStoreClient {
  /** The messages that were stored and cancelled through this node. */
  readonly counts = { stored: 0, cancelled: 0 }
  readonly #ranges: DelayedRanges
  readonly #space: KeySpace
  readonly #clock: Clock
  readonly #reserved: Pick<ReservedTopics, 'has'>
  #creation: Promise<void> | null = null
  #awaitingCreation = 0

  constructor(ranges: DelayedRanges, space: KeySpace, { clock, reservedTopics }: DelayedClientParts) {
    this.#reserved = reservedTopics
    this.#ranges = ranges
    this.#space = space
    this.#clock = clock
  }

  /** Resolves once the message is committed. Messages are stored in the order of the calls. */
  async add(tenant: TenantId, request: DelayedAdd): Promise<void> {
    const { delayMs, atMs, limits, dedup } = request
    const command: AddCommand = {
      type: 'add',
      tenant,
      record: encodeRecord(request),
      // A log entry's time is rounded down, and the message must not be early.
      delayMs: delayMs > 0 ? delayMs + 1 : 0,
      notBeforeMs: atMs === null ? 0 : storedDueMs(this.#clock, atMs),
      messagesMax: limits.delayedMessagesMax,
      bytesMax: limits.delayedBytesMax,
      dedup,
    }
    const { outcome } = await this.#whenCreated(() => mutate(this.#ranges, command))
    if (outcome === 'stored') this.counts.stored++
    else if (outcome !== 'duplicate') {
      const why = `tenant "${tenant}" has reached its limit ${outcome} (${limits[outcome]})`
      throw new BrokerError('QUOTA_EXCEEDED', `Cannot store a delayed message: ${why}`)
    }
  }

  /** Returns one page of a tenant's messages in due order. `next` is null after the last page. */
  async list(
    tenant: TenantId,
    { filter, after, limit }: DelayedScan,
  ): Promise<{ messages: DelayedSummary[]; next: string | null }> {
    if (filter !== null && (!isValidTopicFilter(filter) || isShared(filter))) {
      throw new BrokerError('INVALID_ARGUMENT', `"${filter}" is not a valid, non-shared topic filter`)
    }
    const position = after === null ? null : parseId(after)
    if (!(await this.#space.confirm())) return { messages: [], next: null }
    const nowMs = Math.floor(this.#clock.now())
    const offsetMs = toCivil(this.#clock, nowMs) - nowMs
    const query = { type: 'list', tenant, filter, after: position, limit: Math.max(1, limit), offsetMs } as const
    const { messages, next } = await read(this.#ranges, query)
    return { messages, next }
  }

  async get(tenant: TenantId, text: string): Promise<DelayedMessage | null> {
    const id = parseId(text)
    if (!(await this.#space.confirm())) return null
    const { rows } = await read(this.#ranges, { type: 'get', tenant, id })
    return rows.map(toMessage)[0] ?? null
  }

  /** A message that is reported as `cancelled` is never delivered. */
  async cancel(tenant: TenantId, text: string): Promise<CancelOutcome> {
    const id = parseId(text)
    return (await this.#space.confirm()) ? (await this.#cancel(tenant, [id]))[0]! : 'absent'
  }

  /** Cancels one page of matching messages. Those that are being delivered are skipped, and not counted. */
  async cancelMatching(tenant: TenantId, scan: DelayedScan): Promise<{ cancelled: number; next: string | null }> {
    const { messages, next } = await this.list(tenant, scan)
    const ids = messages.map(({ id }) => parseId(id))
    return { cancelled: ids.length === 0 ? 0 : countCancelled(await this.#cancel(tenant, ids)), next }
  }

  /** Deletes all that is stored for a tenant, including the messages that are being delivered. */
  async removeTenant(tenant: TenantId): Promise<void> {
    if (await this.#space.confirm()) await this.#ranges.mutate(tenantStart(tenant), { type: 'remove-tenant', tenant })
  }

  /** Returns what counts against the tenant settings `delayedMessagesMax` and `delayedBytesMax`. */
  async usage(tenant: TenantId): Promise<DelayedUsage> {
    if (!(await this.#space.confirm())) return { messages: 0, bytes: 0 }
    return (await read(this.#ranges, { type: 'usage', tenant })).usage
  }

  /**
   * Reads about 1 MiB of messages for a backup. An empty page may be followed by more.
   * @param tenant the tenant to read, or null for all. If it is set, no `position` reveals another tenant's data.
   */
  async exportPage(
    tenant: TenantId | null,
    position: Uint8Array | null,
  ): Promise<{ messages: DelayedMessage[]; next: Uint8Array | null }> {
    if (!(await this.#space.confirm())) return { messages: [], next: null }
    return await exportPage(this.#ranges, tenant, position)
  }

  /**
   * Stores messages under their ids, ignoring quotas. A delivered message leaves no tombstone, and an overdue one is
   * published immediately. A restore is therefore idempotent only if the caller leaves out overdue messages.
   */
  async restore(messages: readonly DelayedMessage[]): Promise<DelayedRestoreOutcome[]> {
    if (messages.length === 0) return []
    const commands = messages.map((each) => {
      this.#checkRestorable(each)
      return { type: 'restore', tenant: each.tenant, id: parseId(each.id), record: encodeRecord(each) } as const
    })
    const responses = await this.#whenCreated(() => Promise.all(commands.map((each) => mutate(this.#ranges, each))))
    return responses.map(({ outcome }) => outcome)
  }

  /** Returns what {@link restore} would, without changing anything. */
  async preview(messages: readonly DelayedMessage[]): Promise<DelayedRestoreOutcome[]> {
    for (const each of messages) this.#checkRestorable(each)
    if (messages.length === 0 || !(await this.#space.confirm())) return messages.map(() => 'restored')
    const outcomes: DelayedRestoreOutcome[] = []
    while (outcomes.length < messages.length) {
      const { tenant } = messages[outcomes.length]!
      const ids: Uint8Array[] = []
      for (let at = outcomes.length; ids.length < SCAN_ROWS_MAX && messages[at]?.tenant === tenant; at++) {
        ids.push(parseId(messages[at]!.id))
      }
      const { found } = await read(this.#ranges, { type: 'has', tenant, ids })
      for (const isPresent of found) outcomes.push(isPresent ? 'present' : 'restored')
    }
    return outcomes
  }

  #checkRestorable({ tenant, id, dueMs, message: { topic } }: DelayedMessage): void {
    const invalid = (why: string) => new BrokerError('INVALID_ARGUMENT', `Cannot restore delayed message ${id}: ${why}`)
    if (dueMsOf(parseId(id)) !== dueMs) throw invalid('its due time does not match its id')
    // A prefix that a setting reserves may have been off when the message was sent. It is checked when the message is due.
    if (!isValidTopicName(topic) || isDelayedTopic(topic) || this.#reserved.has(tenant, topic)) {
      throw invalid('its topic is invalid or reserved')
    }
  }

  async #cancel(tenant: TenantId, ids: Uint8Array[]): Promise<CancelOutcome[]> {
    const { outcomes } = await mutate(this.#ranges, { type: 'cancel', tenant, ids })
    this.counts.cancelled += countCancelled(outcomes)
    return outcomes
  }

  /** Calls `write` once the key space exists. No write overtakes one that is still waiting for that. */
  async #whenCreated<Result>(write: () => Promise<Result>): Promise<Result> {
    if (!this.#space.exists) this.#creation ??= this.#space.ensure()
    if (this.#creation === null) return write()
    this.#awaitingCreation++
    try {
      await this.#creation
    } finally {
      if (--this.#awaitingCreation === 0) this.#creation = null
    }
    return write()
  }
}

export function toMessage({ tenant, id, record }: Row): DelayedMessage {
  return { tenant, id: formatId(id), dueMs: dueMsOf(id), ...decodeRecord(record) }
}

function parseId(text: string): Uint8Array {
  if (/^[0-9a-f]{36}$/.test(text)) return Buffer.from(text, 'hex')
  throw new BrokerError('INVALID_ARGUMENT', 'The id or cursor of a delayed message must be 36 hexadecimal digits')
}

function countCancelled(outcomes: readonly CancelOutcome[]): number {
  return outcomes.filter((outcome) => outcome === 'cancelled').length
}

export async function exportPage(
  ranges: Pick<DelayedRanges, 'query'>,
  tenant: TenantId | null,
  position: Uint8Array | null,
): Promise<{ messages: DelayedMessage[]; next: Uint8Array | null }> {
  // The byte 0xff never occurs in UTF-8, so it is past every tenant.
  const [start, to] = tenant === null ? [Buffer.of(1), Buffer.of(0xff)] : [tenantStart(tenant), tenantEnd(tenant)]
  const from = laterStart(position ?? start, start)!
  if (to.compare(from) <= 0) return { messages: [], next: null }
  const result = await ranges.query(from, { type: 'export', from, to })
  const { rows, next } = result as Extract<DelayedQueryResult, { type: 'export' }>
  return { messages: rows.map(toMessage), next }
}
