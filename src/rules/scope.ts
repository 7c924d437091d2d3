/** What expressions and templates can read. Each view of the payload or the properties is built on first use, and kept. */
import { isUtf8 } from 'node:buffer'
import { asBuffer } from '../base/bytes/binary.ts'
import { formatCivil } from '../base/time/civil-time.ts'
import type { Message } from '../domain/message.ts'
import { decodeForwarded } from '../mqtt/codec/index.ts'
import { RULE_LIMITS, type RuleContext, type RuleHost } from './contract.ts'
import { Fault, NO_PAYLOAD } from './errors.ts'
import { Digits, parseJson, verbatim } from './json.ts'
import { newMap, readable, type Type, type Value, type ValueMap } from './values.ts'
import { COST, Work } from './work.ts'

const NO_ITEMS: readonly Value[] = []

export const PAYLOAD_TOO_LARGE = new Fault(
  `the payload is larger than ${RULE_LIMITS.payloadBytes} bytes, the most that a rule can parse`,
)

export class Scope extends Work {
  readonly host: RuleHost
  readonly context: RuleContext
  /** True if the input is an empty retained message. */
  readonly isDeletion: boolean
  /** The message as the rules so far have left it. */
  message: Message
  /** The list of the current rule's `forEach`. */
  items: readonly Value[] = NO_ITEMS
  index = 0
  #text: string | undefined = undefined
  #json: Value | Fault | undefined = undefined
  /** The decimals of `#json` that were rounded, as the payload has them. */
  #rounded: string[] | undefined = undefined
  #properties: ValueMap | undefined = undefined

  constructor(host: RuleHost, context: RuleContext, message: Message) {
    super()
    this.host = host
    this.context = context
    this.message = message
    this.isDeletion = message.retain && message.payload.length === 0
  }

  replace(message: Message): void {
    const old = this.message
    if (message.payload !== old.payload) this.#text = this.#json = this.#rounded = undefined
    if (message.properties !== old.properties || message.expirySeconds !== old.expirySeconds)
      this.#properties = undefined
    this.message = message
  }

  /** Returns a level of the topic, counted from 0, without splitting the topic. */
  level(index: number): string | undefined {
    const { topic } = this.message
    this.spend(topic.length)
    let start = 0
    for (let level = 0; level < index; level++) {
      start = topic.indexOf('/', start) + 1
      if (start === 0) return undefined
    }
    const end = topic.indexOf('/', start)
    return index < 0 ? undefined : topic.slice(start, end < 0 ? topic.length : end)
  }

  bytes(): Uint8Array {
    if (this.isDeletion) throw NO_PAYLOAD
    return this.message.payload
  }

  text(): string {
    if (this.#text !== undefined) return this.#text
    const bytes = this.bytes()
    if (bytes.length > RULE_LIMITS.payloadBytes) throw PAYLOAD_TOO_LARGE
    this.spend(bytes.length)
    if (!isUtf8(bytes)) throw new Fault('the payload is not UTF-8 text')
    this.#text = asBuffer(bytes).toString()
    return this.#text
  }

  json(): Value {
    if (this.#json === undefined) {
      try {
        this.#rounded = []
        this.#json = parseJson(this.text(), this, this.#rounded)
      } catch (fault) {
        if (!(fault instanceof Fault)) throw fault
        this.#json = fault
      }
    }
    if (this.#json instanceof Fault) throw this.#json
    return this.#json
  }

  /** Like {@link json}, but keeps the digits of a payload that is one long decimal. */
  verbatimJson(): Value | Digits {
    const value = readable(this.json(), null)
    const text = typeof value === 'number' ? this.#rounded![0] : undefined
    return text === undefined ? value : new Digits(text)
  }

  item(): Value {
    return readable(this.items[this.index] ?? null, null)
  }

  /** Appends the full text of each of the payload's decimals that occurs rounded in `json`, to tell such values apart. */
  withRoundedDigits(json: string): string {
    if (!this.#rounded?.length) return json
    this.spend(json.length + this.#rounded.length * COST.step)
    const numbers = new Set(json.match(/-?\d[\d.e+-]*/g))
    const texts = this.#rounded.filter((text) => {
      this.copy(text.length)
      return numbers.has(String(Number(text)))
    })
    return [json, ...texts].join(' ')
  }

  properties(): ValueMap {
    if (this.#properties !== undefined) return this.#properties
    const { properties, expirySeconds } = this.message
    this.spend(properties.length * COST.propertyByte)
    const { userProperties = [], correlationData, payloadFormatIndicator, ...texts } = decodeForwarded(properties)
    const byName = newMap()
    for (const [name, value] of userProperties) byName[name] ??= value
    const all: Record<string, Value> = { ...texts, userProperties: byName }
    if (correlationData !== undefined) all.correlationData = asBuffer(correlationData).toString('base64')
    if (payloadFormatIndicator !== undefined) all.payloadFormatIndicator = BigInt(payloadFormatIndicator)
    if (expirySeconds >= 0) all.messageExpiryInterval = BigInt(expirySeconds)
    this.#properties = all
    return all
  }
}

export const PROPERTY_NAMES = [
  'contentType',
  'responseTopic',
  'correlationData',
  'payloadFormatIndicator',
  'messageExpiryInterval',
  'userProperties',
]

export interface Variable {
  type: Type
  read(scope: Scope): Value
  verbatim?(scope: Scope): Value | Digits
  /** True if only the `publish` of a rule with `forEach` has the variable. */
  needsForEach?: true
}

export const VARIABLES: Readonly<Record<string, Variable>> = {
  topic: { type: 'string', read: (scope) => scope.message.topic },
  clientId: { type: 'string', read: (scope) => scope.message.publisher },
  user: { type: 'string', read: (scope) => scope.context.user },
  tenant: { type: 'string', read: (scope) => scope.host.tenant },
  time: { type: 'number', read: (scope) => BigInt(Math.floor(scope.context.time)) },
  isoTime: {
    type: 'string',
    read(scope) {
      scope.spend(10 * COST.step)
      return formatCivil(scope.context.time)
    },
  },
  qos: { type: 'number', read: (scope) => BigInt(scope.message.qos) },
  retain: { type: 'bool', read: (scope) => scope.message.retain },
  properties: { type: 'map', read: (scope) => scope.properties() },
  payload: { type: 'dyn', read: (scope) => readable(scope.json(), null), verbatim: (scope) => scope.verbatimJson() },
  text: { type: 'string', read: (scope) => scope.text() },
  bytes: { type: 'bytes', read: (scope) => scope.bytes() },
  item: {
    type: 'dyn',
    read: (scope) => scope.item(),
    verbatim: (scope) => verbatim(scope.items, scope.index, scope.item()),
    needsForEach: true,
  },
  index: { type: 'number', read: (scope) => BigInt(scope.index), needsForEach: true },
}
