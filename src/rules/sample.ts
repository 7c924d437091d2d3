/** Runs a sample message through compiled rules, and describes the result as JSON. The API and the CLI share it. */

import { isUtf8 } from 'node:buffer'
import { asBuffer } from '../base/bytes/binary.ts'
import { BrokerError } from '../base/errors.ts'
import { shortened } from '../base/text/phrases.ts'
import type { CivilMs } from '../base/time/civil-time.ts'
import { type Message, NO_BYTES, NO_EXPIRY, type QoS } from '../domain/message.ts'
import { isValidTopicName } from '../domain/topic.ts'
import { decodeForwarded, encodeForwarded } from '../mqtt/codec/index.ts'
import type { Problem } from '../mqtt/index.ts'
import { FIELD_BYTES_MAX } from '../mqtt/validation.ts'
import type { RuleResult, RuleSet, RuleStep, RuleWarning, StepOutcome } from './contract.ts'

export interface Sample {
  topic: string
  payload?: string
  /** The payload of an earlier message on the same topic, for rules with `changed`. */
  previousPayload?: string
  /** How both payloads are written. Default: `text`. */
  encoding?: 'text' | 'base64'
  clientId?: string
  user?: string
  qos?: QoS
  retain?: boolean
  expirySeconds?: number
  contentType?: string
  responseTopic?: string
  userProperties?: readonly { name: string; value: string }[]
}

export interface ShownMessage {
  topic: string
  payload: string
  encoding: 'text' | 'base64'
  retain: boolean
  expirySeconds: number | null
  userProperties: { name: string; value: string }[]
  /** Set if the payload and the properties are left out, because the result would be too large. */
  omitted?: boolean
}

export interface ShownStep {
  rule: string
  result: StepOutcome
  values: { field: string; value: string }[]
  error: { field: string; position: number | null; message: string } | null
  warnings: RuleWarning[]
  message: ShownMessage | null
  outputs: ShownMessage[]
}

export interface TestResult {
  outcome: (typeof OUTCOMES)[keyof typeof OUTCOMES]
  reason: string | null
  isDeadLetter: boolean
  message: ShownMessage | null
  outputs: (ShownMessage & { rule: string })[]
  steps: ShownStep[]
}

const OUTCOMES = { pass: 'passed', drop: 'dropped', 'set-aside': 'setAside', refuse: 'refused' } as const
/** Maximum size of the payloads and properties in one result. Every step and output can repeat the sample's. */
const SHOWN_BYTES_MAX = 2 * 1024 * 1024
const VALUE_LENGTH_MAX = 1_024

/** Returns why the tenant may not publish a message that a rule made, or null. */
export type SampleCheck = (message: Message, isBuiltIn: boolean) => Problem | null

/** Publishes nothing and counts nothing. Throws INVALID_ARGUMENT if no client could send the sample. */
export function testRules(set: RuleSet, sample: Sample, time: CivilMs, check: SampleCheck = () => null): TestResult {
  const context = { user: sample.user ?? '', time }
  const { result: traced, steps } = set.trace(messageOf(sample, sample.payload ?? ''), context)
  const result = { ...traced }
  applyCheck(set, result, steps, check)
  if (sample.previousPayload !== undefined)
    skipUnchanged(set.trace(messageOf(sample, sample.previousPayload), context).result, result, steps)
  let leftBytes = SHOWN_BYTES_MAX
  const show = (message: Message): ShownMessage => {
    const bytes = message.payload.length + message.properties.length
    if (bytes > leftBytes)
      return { ...showMessage({ ...message, payload: NO_BYTES, properties: NO_BYTES }), omitted: true }
    leftBytes -= bytes
    return showMessage(message)
  }
  return {
    outcome: OUTCOMES[result.verdict],
    reason: result.reason,
    isDeadLetter: result.deadLetter !== null,
    message: result.verdict === 'pass' || result.verdict === 'set-aside' ? show(result.message) : null,
    outputs: result.outputs.map(({ rule, message }) => ({ rule, ...show(message) })),
    steps: steps.map(({ rule, outcome, values, failure, warnings, message, outputs }) => ({
      rule,
      result: outcome,
      values: values.map(({ field, value }) => ({
        field,
        value: shortened(value, VALUE_LENGTH_MAX),
      })),
      error: failure && { field: failure.field, position: failure.position, message: failure.message },
      warnings,
      message: message && show(message),
      outputs: outputs.map((output) => show(output.message)),
    })),
  }
}

/** Removes the outputs of each rule with `changed` that published the same value for the previous message. */
function skipUnchanged(previous: RuleResult, result: RuleResult, steps: RuleStep[]): void {
  for (const { ruleIndex, names, value } of result.comparisons) {
    const isOwn = (each: { ruleIndex: number }) => each.ruleIndex === ruleIndex
    const before = previous.outputs.some(isOwn) ? previous.comparisons.find(isOwn) : undefined
    const step = steps[ruleIndex]!
    if (step.outcome !== 'applied' || value === null || value !== before?.value) continue
    if (!names.every((name) => before.names.includes(name))) continue
    step.outcome = 'unchanged'
    step.outputs = []
    result.outputs = result.outputs.filter((output) => !isOwn(output))
  }
}

/** Amends a trace as the publish stage would: it refuses a changed message that fails the check, and omits such an output. */
function applyCheck(set: RuleSet, result: RuleResult, steps: RuleStep[], check: SampleCheck): void {
  const fail = (step: RuleStep, action: string, { field, why }: Problem) => {
    const place = { rule: step.rule, ruleIndex: steps.indexOf(step), field: `${action}.${field}`, position: null }
    step.failure = { ...place, message: why, redacted: why }
  }
  const changes = steps.filter(({ message }) => message !== null)
  const isRouted = result.verdict === 'pass' || result.verdict === 'set-aside'
  const problem = isRouted && changes.length > 0 ? check(result.message, false) : null
  if (problem !== null) {
    const step = (problem.field === 'retain' && changes.find(({ message }) => message!.retain)) || changes.at(-1)!
    fail(step, step.outcome === 'set-aside' ? 'otherwise' : 'set', problem)
    step.outcome = 'refused'
    Object.assign(result, {
      verdict: 'refuse',
      outputs: [],
      deadLetter: result.message.qos > 0 ? step.failure : null,
      reason: `Message rule "${step.rule}" refused the message: ${problem.why}`,
    })
  }
  result.outputs = result.outputs.filter(({ message, ruleIndex, item }) => {
    const refusal = check(message, set.definitions[ruleIndex]!.builtIn === true)
    if (refusal === null) return true
    const step = steps[ruleIndex]!
    fail(step, 'publish', refusal)
    if (result.verdict === 'drop' && step.rule === result.rule && message.qos > 0) result.deadLetter = step.failure
    step.outcome = 'failed'
    step.outputs = step.outputs.filter((output) => output.item !== item)
    return false
  })
}

function messageOf(sample: Sample, payload: string): Message {
  const { topic, contentType, responseTopic, clientId = '', user = '', userProperties = [] } = sample
  for (const [field, name] of Object.entries({ topic, responseTopic })) {
    if (name !== undefined && !isValidTopicName(name)) throw invalid(`"${field}" must not be empty or contain + or #`)
  }
  const pairs = userProperties.map(({ name, value }): [string, string] => [name, value])
  for (const text of [topic, clientId, user, contentType ?? '', responseTopic ?? '', ...pairs.flat()]) {
    if (text.includes('\0') || Buffer.byteLength(text) > FIELD_BYTES_MAX)
      throw invalid(`a name or property contains U+0000, or is over ${FIELD_BYTES_MAX} bytes`)
  }
  const isBase64 = sample.encoding === 'base64'
  if (isBase64 && !/^[\w+/-]*={0,2}$/.test(payload)) throw invalid('the payload is not base64')
  return {
    topic,
    payload: Buffer.from(payload, isBase64 ? 'base64' : 'utf8'),
    qos: sample.qos ?? 0,
    retain: sample.retain ?? false,
    properties: encodeForwarded({
      ...(contentType === undefined ? {} : { contentType }),
      ...(responseTopic === undefined ? {} : { responseTopic }),
      ...(pairs.length === 0 ? {} : { userProperties: pairs }),
    }),
    expirySeconds: sample.expirySeconds ?? NO_EXPIRY,
    timestamp: 0,
    publisher: clientId,
  }
}

function showMessage({ topic, payload, retain, expirySeconds, properties }: Message): ShownMessage {
  const isText = isUtf8(payload)
  const pairs = properties.length === 0 ? [] : (decodeForwarded(properties).userProperties ?? [])
  return {
    topic,
    payload: asBuffer(payload).toString(isText ? 'utf8' : 'base64'),
    encoding: isText ? 'text' : 'base64',
    retain,
    expirySeconds: expirySeconds === NO_EXPIRY ? null : expirySeconds,
    userProperties: pairs.map(([name, value]) => ({ name, value })),
  }
}

function invalid(problem: string): BrokerError {
  return new BrokerError('INVALID_ARGUMENT', `Cannot test the sample message: ${problem}`)
}
