/** Builds the message of `set`, `otherwise` or `publish`. A field that the action does not give is shared, not copied. */
import { isUtf8 } from 'node:buffer'
import { type Message, setWithdrawal } from '../domain/message.ts'
import { decodeForwarded, encodeForwarded } from '../mqtt/codec/index.ts'
import { NO_PAYLOAD } from './errors.ts'
import type { Expression } from './expression.ts'
import { toJson } from './json.ts'
import type { Scope } from './scope.ts'
import { COST } from './work.ts'

export interface CompiledFields {
  topic: Expression<string> | null
  topicField: string
  payload: Expression | null
  payloadField: string
  retain: boolean | null
  expirySeconds: number | null
  userProperties: readonly { name: string; field: string; value: Expression<string> }[]
}

/**
 * Returns the scope's message with the given fields, each computed from the message as it was before.
 * @param deletes true to keep the message a deletion: empty and retained
 */
export function rewrite(scope: Scope, fields: CompiledFields, topic: string, deletes: boolean): Message {
  const old = scope.message
  const payload = fields.payload === null || deletes ? old.payload : payloadOf(scope, fields)
  const mayChangeFormat = payload !== old.payload && old.properties.length > 0
  const keepsProperties = fields.userProperties.length === 0 && !mayChangeFormat
  const message: Message = {
    topic,
    payload,
    qos: old.qos,
    retain: deletes || (fields.retain ?? old.retain),
    properties: keepsProperties ? old.properties : propertiesOf(scope, fields, payload, deletes),
    expirySeconds: fields.expirySeconds ?? old.expirySeconds,
    timestamp: old.timestamp,
    publisher: old.publisher,
  }
  return fields.expirySeconds === null ? setWithdrawal(message, old.withdrawEarlyMs ?? 0) : message
}

export function topicOf(scope: Scope, fields: CompiledFields): string {
  if (fields.topic === null) return scope.message.topic
  scope.field = fields.topicField
  return fields.topic(scope)
}

/** Returns the value of an expression, or undefined if that needs the payload and the message is a deletion. */
export function unlessDeleted<Result>(scope: Scope, expression: Expression<Result>): Result | undefined {
  try {
    return expression(scope)
  } catch (fault) {
    if (fault !== NO_PAYLOAD) throw fault
    scope.spend(COST.fault)
    return undefined
  }
}

function payloadOf(scope: Scope, fields: CompiledFields): Uint8Array {
  scope.field = fields.payloadField
  const value = fields.payload!(scope)
  if (value instanceof Uint8Array) return value
  const text = typeof value === 'string' ? value : toJson(value, scope)
  scope.spend(COST.key + text.length)
  scope.build(Buffer.byteLength(text), null)
  return Buffer.from(text)
}

function propertiesOf(scope: Scope, fields: CompiledFields, payload: Uint8Array, deletes: boolean): Uint8Array {
  const old = scope.message
  const stamps: [string, string][] = []
  for (const { name, field, value } of fields.userProperties) {
    scope.field = field
    const text = deletes ? unlessDeleted(scope, value) : value(scope)
    if (text === undefined) continue
    scope.spend(2 * COST.key + name.length + text.length)
    stamps.push([name, text])
  }
  scope.spend(COST.output + 2 * old.properties.length * COST.propertyByte)
  const { payloadFormatIndicator, userProperties = [], ...rest } = decodeForwarded(old.properties)
  const isRecoded = payloadFormatIndicator === 1 && payload !== old.payload
  if (isRecoded) scope.copy(payload.length)
  const keepsFormat = !isRecoded || isUtf8(payload)
  if (keepsFormat && fields.userProperties.length === 0) return old.properties
  const kept = userProperties.filter(([name]) => !fields.userProperties.some((stamp) => stamp.name === name))
  return encodeForwarded({
    ...rest,
    ...(keepsFormat && payloadFormatIndicator !== undefined && { payloadFormatIndicator }),
    userProperties: [...kept, ...stamps],
  })
}
