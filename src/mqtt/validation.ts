/** Checks the fields of gRPC requests. Every function throws INVALID_ARGUMENT with the name of the field. */
import { isTenantName, type TenantId } from '../domain/ids.ts'
import type { QoS } from '../domain/message.ts'
import { isValidTopicFilter } from '../domain/topic.ts'
import type { Message } from '../rpc/generated/message.ts'
import type { Redirect, SubscribeRequest } from '../rpc/generated/mqtt.ts'
import { invalidField } from '../rpc/services/validate.ts'
import { PAGE_DEFAULT, PAGE_MAX } from './paging.ts'
import type { AdminSubscription } from './session/subscriptions.ts'

/** Maximum size of a string or binary field in a packet (MQTT 5.0 1.5.4, 1.5.6). */
export const FIELD_BYTES_MAX = 65_535
const SUBSCRIPTION_ID_MAX = 268_435_455
const REFERENCE_LENGTH_MAX = 256

export function checkTenant(tenant: string): TenantId {
  if (isTenantName(tenant)) return tenant as TenantId
  throw invalidField('tenant', '1 to 64 letters, digits and _ . : @ -')
}

export function checkString(name: string, value: string): string {
  if (Buffer.byteLength(value) <= FIELD_BYTES_MAX) return value
  throw invalidField(name, 'a string of at most 65,535 bytes')
}

/**
 * Rejects a client id that is empty or contains U+0000. That character separates the parts of a storage key, so such an
 * id could address another session.
 */
export function checkClientId(clientId: string): string {
  if (checkString('client_id', clientId) !== '' && !clientId.includes('\0')) return clientId
  throw invalidField('client_id', 'a client id that is not empty and has no U+0000')
}

export function checkFilter(name: string, filter: string): string {
  if (isValidTopicFilter(checkString(name, filter))) return filter
  throw invalidField(name, 'a topic filter, such as "a/+/b" or "$share/group/a/#"')
}

function checkInteger(name: string, value: number, max: number): number {
  if (Number.isInteger(value) && value >= 0 && value <= max) return value
  throw invalidField(name, `an integer from 0 to ${max}`)
}

/** Validates a request's `limit` and returns it as the page size. A limit of 0 selects the default size. */
export function checkLimit(limit: number): number {
  return checkInteger('limit', limit, PAGE_MAX) || PAGE_DEFAULT
}

export function checkPage({ after, limit }: { after: string; limit: number }): { after: string; limit: number } {
  return { after: checkString('after', after), limit: checkLimit(limit) }
}

export function checkRedirect(redirect: Redirect | null): Redirect | null {
  if (redirect === null) return null
  const { reference } = redirect
  if (reference !== '' && reference.length <= REFERENCE_LENGTH_MAX && !reference.includes('\0')) return redirect
  throw invalidField('redirect.reference', `1 to ${REFERENCE_LENGTH_MAX} characters without U+0000`)
}

export function checkSubscription({ subscription, retainHandling }: SubscribeRequest): AdminSubscription {
  const { filter, qos, noLocal, retainAsPublished, subscriptionId } = subscription
  return {
    filter: checkFilter('subscription.filter', filter),
    qos: checkInteger('subscription.qos', qos, 2) as QoS,
    noLocal,
    retainAsPublished,
    retainHandling: checkInteger('retain_handling', retainHandling, 2),
    subscriptionId: checkInteger('subscription.subscription_id', subscriptionId, SUBSCRIPTION_ID_MAX),
  }
}

/**
 * Checks the numeric fields of a message in a gRPC request. The topic and the string fields are checked later, when the
 * message is published.
 */
export function checkMessage(message: Message): Message {
  checkInteger('qos', message.qos, 2)
  checkInteger('expiry_seconds', message.expirySeconds ?? 0, 0xffff_fffe)
  checkInteger('payload_format_indicator', message.payloadFormatIndicator ?? 0, 1)
  return message
}
