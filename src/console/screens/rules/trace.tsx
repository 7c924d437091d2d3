/** Shows the result of a test: the outcome, each rule's step, and the messages that would be published. */
import type { VNode } from 'preact'
import type { Result } from '../../api/index.ts'
import { formatDuration, plural } from '../../format.ts'
import { Badge, Notice, Text, type Tone } from '../../ui/index.ts'
import { Warnings } from './summary.tsx'

export type Trace = Result<'POST /tenants/{tenant}/rule-tests'>
type Step = Trace['steps'][number]

const OUTPUTS_MAX = 20
const PAYLOAD_MAX = 2048

const OUTCOMES: Readonly<Record<Trace['outcome'], [Exclude<Tone, 'neutral'>, string]>> = {
  passed: ['ok', 'The message passes.'],
  setAside: ['warn', 'The message is set aside.'],
  dropped: ['warn', 'The message is dropped.'],
  refused: ['bad', 'The message is refused.'],
}

const RESULTS: Readonly<Record<Step['result'], [Tone, string]>> = {
  disabled: ['neutral', 'Disabled'],
  'no-match': ['neutral', 'Filter does not match'],
  skipped: ['neutral', 'Condition is false'],
  unchanged: ['neutral', 'No change'],
  applied: ['ok', 'Applied'],
  failed: ['bad', 'Failed'],
  'set-aside': ['warn', 'Set aside'],
  dropped: ['warn', 'Dropped'],
  refused: ['bad', 'Refused'],
  'not-reached': ['neutral', 'Not reached'],
}

export function TraceView({ name, trace }: { name: string; trace: Trace }): VNode {
  const { outcome, reason, isDeadLetter, message, outputs, steps } = trace
  const [tone, title] = OUTCOMES[outcome]
  return (
    <>
      <Notice tone={tone} title={title}>
        {reason !== null && <Text value={reason} max={1000} />}
        {isDeadLetter && ' It is kept as a dead letter. '}
        {outputs.length > 0 && `The rules publish ${plural(outputs.length, 'more message')}.`}
      </Notice>
      <h3>Steps</h3>
      <ol class="rules-steps" aria-label="Steps">
        {steps.map((step) => (
          <li key={step.rule} aria-current={step.rule === name ? 'step' : undefined}>
            <StepView step={step} />
          </li>
        ))}
      </ol>
      {(message !== null || outputs.length > 0) && (
        <section class="rules-outputs" aria-label="Published messages">
          <h3>Published messages</h3>
          {message && <MessageBox label="The message" message={message} />}
          {outputs.slice(0, OUTPUTS_MAX).map((output, index) => (
            <MessageBox key={index} label={`From ${output.rule}`} message={output} />
          ))}
          {outputs.length > OUTPUTS_MAX && <span class="muted">and {outputs.length - OUTPUTS_MAX} more</span>}
        </section>
      )}
    </>
  )
}

function StepView({ step: { rule, result, values, message, outputs, error, warnings } }: { step: Step }): VNode {
  const [tone, label] = RESULTS[result]
  return (
    <>
      <div class="row">
        <Text value={rule} />
        <Badge tone={tone}>{label}</Badge>
      </div>
      {values.map(({ field, value }) => (
        <small key={field}>
          {field} is <Text mono value={value} />
        </small>
      ))}
      {error && (
        <small class="rules-error">
          <Text
            value={`${error.field}${error.position === null ? '' : `, position ${error.position}`}: ${error.message}`}
            max={1000}
          />
        </small>
      )}
      <Warnings warnings={warnings} />
      {message && <MessageBox label="Changed to" message={message} />}
      {outputs.length > 0 && <small>Publishes {plural(outputs.length, 'message')}</small>}
    </>
  )
}

function MessageBox({ label, message }: { label: string; message: NonNullable<Trace['message']> }): VNode {
  const { topic, payload, encoding, retain, expirySeconds, userProperties } = message
  const notes = [
    label,
    encoding === 'base64' && 'payload in Base64',
    retain && 'retained',
    expirySeconds !== null && `expires in ${formatDuration(expirySeconds * 1000)}`,
  ]
  return (
    <div class="rules-message">
      <small>{notes.filter(Boolean).join(' · ')}</small>
      <strong>
        <Text mono value={topic} />
      </strong>
      {payload === '' ? (
        <span class="muted">{message.omitted ? 'too large to show' : 'empty'}</span>
      ) : (
        <Text mono multiline max={PAYLOAD_MAX} value={payload} />
      )}
      {userProperties.map(({ name, value }, index) => (
        <small key={index}>
          <Text mono value={`${name}: ${value}`} />
        </small>
      ))}
    </div>
  )
}
