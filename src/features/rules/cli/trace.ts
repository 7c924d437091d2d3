/** Formats the result of `flockmq rules test`: one block for each rule, and then what would be published. */
import { shortened } from '../../../base/text/phrases.ts'
import { formatLine } from '../../../command/table.ts'
import type { RuleWarning, StepOutcome } from '../../../rules/contract.ts'
import type { Sample, ShownMessage, ShownStep, TestResult } from '../../../rules/sample.ts'

/** Maximum characters of a payload that are shown. `--json` shows all of it. */
const PAYLOAD_LENGTH_MAX = 500

const RESULTS: Record<StepOutcome, string> = {
  disabled: 'disabled',
  'no-match': 'the filter does not match',
  skipped: 'matched, but skipped',
  unchanged: 'matched, but the value has not changed',
  applied: 'matched',
  failed: 'matched, but failed and was skipped',
  'set-aside': 'matched, and set the message aside',
  dropped: 'matched, and dropped the message',
  refused: 'matched, and refused the message',
  'not-reached': 'not reached',
}

export function formatTrace(sample: Sample, result: TestResult): string {
  const { outcome, reason, isDeadLetter, message, outputs, steps } = result
  const { topic, payload = '', encoding = 'text', retain = false, expirySeconds = null, userProperties = [] } = sample
  let current: ShownMessage = { topic, payload, encoding, retain, expirySeconds, userProperties: [...userProperties] }
  const lines = steps.length === 0 ? ['There are no rules.'] : []
  for (const step of steps) {
    const isPartial = step.result === 'failed' && step.outputs.length > 0
    const title = isPartial ? 'matched, but some items failed' : RESULTS[step.result]
    lines.push(`${step.rule}: ${title}`, ...detailsOf(step, current).map((line) => `  ${line}`))
    current = step.message ?? current
  }
  const summary = {
    passed: 'passed',
    setAside: 'set aside',
    dropped: 'dropped, and acknowledged',
    refused: `refused with 0x99: ${reason}`,
  }
  lines.push('', `outcome: ${summary[outcome]}`)
  if (isDeadLetter) lines.push('  the message is kept as a dead letter')
  if (message !== null) lines.push(`  message ${describe(message)}`)
  for (const output of outputs) lines.push(`  output  ${describe(output)}`)
  return lines.map(formatLine).join('')
}

export function describeProblem({ field, position, message }: RuleWarning): string {
  return `${field}${position === null ? '' : ` at position ${position}`}: ${message}`
}

function detailsOf({ values, error, warnings = [], message, outputs }: ShownStep, before: ShownMessage): string[] {
  return [
    ...values.map(({ field, value }) => `${field}: ${value}`),
    ...(error === null ? [] : [`error in ${describeProblem(error)}`]),
    ...warnings.map((warning) => `warning in ${describeProblem(warning)}`),
    ...(message === null ? [] : changesOf(before, message)),
    ...outputs.map((output) => `publish: ${output.topic} ${payloadOf(output)}`),
  ]
}

function changesOf(before: ShownMessage, after: ShownMessage): string[] {
  const [from, to] = [partsOf(before), partsOf(after)]
  const isPayloadNew = before.payload !== after.payload || before.encoding !== after.encoding
  return [...to]
    .filter(([part, value]) => (part === 'payload' ? isPayloadNew : from.get(part) !== value))
    .map(([part, value]) => `${part}: ${from.get(part) ?? '(none)'} -> ${value}`)
}

function partsOf(message: ShownMessage): Map<string, string> {
  const { topic, retain, expirySeconds, userProperties } = message
  const parts = new Map([
    ['topic', topic],
    ['payload', payloadOf(message)],
    ['retain', String(retain)],
  ])
  if (expirySeconds !== null) parts.set('expiry', `${expirySeconds}s`)
  for (const { name, value } of userProperties) {
    const part = `property ${name}`
    parts.set(part, parts.has(part) ? `${parts.get(part)}, ${value}` : value)
  }
  return parts
}

function describe(message: ShownMessage): string {
  const { topic, retain, expirySeconds, userProperties } = message
  const notes = [
    ...(retain ? ['retained'] : []),
    ...(expirySeconds === null ? [] : [`expiry ${expirySeconds}s`]),
    ...userProperties.map(({ name, value }) => `${name}=${value}`),
  ]
  return `${topic} ${payloadOf(message)}${notes.length === 0 ? '' : `  (${notes.join(', ')})`}`
}

function payloadOf({ payload, encoding, omitted }: ShownMessage): string {
  if (omitted) return '(too large to show)'
  if (payload === '') return '(empty)'
  const text = encoding === 'text' ? payload : `(hex) ${Buffer.from(payload, 'base64').toString('hex')}`
  return shortened(text, PAYLOAD_LENGTH_MAX)
}
