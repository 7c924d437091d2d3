import type { Output } from '../../api/schema.ts'
import { BrokerError } from '../../base/errors.ts'
import { formatCivil } from '../../base/time/civil-time.ts'
import type { Clock } from '../../base/time/clock.ts'
import type {
  DelayedMessage,
  DelayedScan,
  DelayedStoreClient,
  DelayedSummary,
  DelayedUsage,
} from '../../delayed/index.ts'
import { civilDueTime } from '../../delayed/index.ts'
import type { TenantId } from '../../domain/ids.ts'
import { NO_BYTES, NO_EXPIRY } from '../../domain/message.ts'
import type { SettingsSource } from '../../tenant/index.ts'
import { quote } from '../messages/dto.ts'
import { showStoredMessage, toStoredMessage } from '../messages/proto.ts'
import type { CANCELLED, CANCELLED_PAGE, PENDING, PENDING_PAGE } from './schemas.ts'

export interface DelayedAdminParts {
  delayed: DelayedStoreClient
  settings: SettingsSource
  clock: Clock
}

export type DelayedOutput = Output<typeof PENDING>

/** The HTTP API's operations on pending delayed messages. */
export class DelayedAdmin {
  readonly #parts: DelayedAdminParts

  constructor(parts: DelayedAdminParts) {
    this.#parts = parts
  }

  /** Lists a page of messages in due order, without their payloads and properties. */
  async list(tenant: TenantId, scan: DelayedScan): Promise<Output<typeof PENDING_PAGE>> {
    const { messages, next } = await this.#parts.delayed.list(tenant, scan)
    return { messages: messages.map((summary) => this.#showSummary(summary)), next }
  }

  async get(tenant: TenantId, id: string): Promise<DelayedOutput> {
    const pending = await this.#parts.delayed.get(tenant, id)
    if (pending === null) throw notPending(id)
    return this.#show(pending, true)
  }

  async cancel(tenant: TenantId, id: string): Promise<Output<typeof CANCELLED>> {
    const outcome = await this.#parts.delayed.cancel(tenant, id)
    if (outcome === 'absent') throw notPending(id)
    if (outcome === 'cancelled') return { cancelled: 1 }
    throw new BrokerError('CONFLICT', `The delayed message ${quote(id)} is already being published`)
  }

  cancelMatching(tenant: TenantId, scan: DelayedScan): Promise<Output<typeof CANCELLED_PAGE>> {
    return this.#parts.delayed.cancelMatching(tenant, scan)
  }

  /** Returns a tenant's usage and its limits. An unlimited quota is null. */
  async usage(tenant: TenantId): Promise<DelayedUsage & { messagesMax: number | null; bytesMax: number | null }> {
    const { messages, bytes } = await this.#parts.delayed.usage(tenant)
    const { delayedMessagesMax, delayedBytesMax } = this.#parts.settings.of(tenant)
    const finite = (limit: number) => (Number.isFinite(limit) ? limit : null)
    return { messages, messagesMax: finite(delayedMessagesMax), bytes, bytesMax: finite(delayedBytesMax) }
  }

  #showSummary(summary: DelayedSummary): DelayedOutput {
    const message = { ...summary.message, payload: NO_BYTES, properties: NO_BYTES }
    return { ...this.#show({ ...summary, message }, false), bytes: summary.payloadBytes }
  }

  #show({ id, dueMs, message, sender }: DelayedMessage, content: boolean): DelayedOutput {
    const { clock } = this.#parts
    // The Message Expiry Interval starts when the message is published, so all of it remains.
    const { expirySeconds } = message
    const stored = toStoredMessage({ ...message, expirySeconds: NO_EXPIRY }, clock, content)
    return {
      id,
      dueAt: formatCivil(civilDueTime(clock, { dueMs })),
      ...showStoredMessage(stored, content),
      ...(expirySeconds === NO_EXPIRY ? {} : { expirySeconds }),
      ...(sender?.user ? { user: sender.user } : {}),
    }
  }
}

function notPending(id: string): BrokerError {
  return new BrokerError(
    'NOT_FOUND',
    `No pending delayed message has the id ${quote(id)}: it may have been published or cancelled`,
  )
}
