import type { VNode } from 'preact'
import { useEffect, useState } from 'preact/hooks'
import { call, useTenant } from '../../api/index.ts'
import { formatBytes } from '../../format.ts'
import { Button, Card, Checkbox, Form, Notice, Text, TextField, Time } from '../../ui/index.ts'
import { bytesOf } from '../topics/message.ts'
import { UserProperties } from '../topics/publish.tsx'
import { type Recent, useRecent } from './recent.ts'
import type { Rule } from './rule.ts'
import { type Trace, TraceView } from './trace.tsx'

const EXAMPLE_PAYLOAD = '{"temp": 35}'
const SOURCES = { live: 'A live message', retained: 'A retained message', stored: 'A message from a stream' }

interface TestProps {
  /** The rule whose step is highlighted. */
  name: string
  filter: string
  /** A result is marked as outdated once the JSON of this value changes. */
  of: unknown
  /** Returns the rules to run instead of the stored ones. */
  rules?: () => Rule[]
  /** Returns true if the editor shows the error at one of its fields. */
  onMistake?: (error: Error) => boolean
}

function sampleOf(recent: Recent | null, filter: string) {
  const message = recent?.message
  return {
    topic: message?.topic ?? filter.replaceAll(/[+#]/g, 'example'),
    payload: message?.payload ?? message?.payloadBase64 ?? EXAMPLE_PAYLOAD,
    isBase64: message?.payloadBase64 !== undefined,
    previousPayload: '',
    clientId: message?.clientId || 'test-client',
    user: '',
    retain: message?.retain ?? false,
    userProperties: Object.entries(message?.userProperties ?? {}).flatMap(([name, values]) =>
      [values].flat().map((value) => ({ name, value })),
    ),
  }
}

type Sample = ReturnType<typeof sampleOf>

/** Runs a sample message through the broker's evaluator. Nothing is published or saved. */
export function TestPanel({ name, filter, of, rules, onMistake }: TestProps): VNode {
  const tenant = useTenant()
  const { newest, state, error } = useRecent(filter)
  const [taken, setTaken] = useState<Recent | null>(null)
  const [edited, setEdited] = useState<Sample | null>(null)
  const [result, setResult] = useState<{ input: string; trace: Trace } | null>(null)
  // Take the first message that is found for a filter, and keep it, so that the sample does not change under the user.
  useEffect(() => {
    if (edited === null) setTaken(newest)
  }, [newest === null])
  const sample = edited ?? sampleOf(taken, filter)
  const input = JSON.stringify([of, sample])
  const field = <Key extends keyof Sample>(key: Key) => ({
    value: sample[key],
    onChange: (value: Sample[Key]) => setEdited({ ...sample, [key]: value }),
  })
  const takeNewest = () => {
    setTaken(newest)
    setEdited(null)
  }
  const run = async () => {
    setResult(null)
    const { isBase64, previousPayload, ...fields } = sample
    const { qos = 0, contentType, responseTopic, expirySeconds } = taken?.message ?? {}
    const message = {
      ...fields,
      qos,
      ...(contentType !== undefined && { contentType }),
      ...(responseTopic !== undefined && { responseTopic }),
      ...(expirySeconds !== undefined && { expirySeconds }),
      ...(previousPayload !== '' && { previousPayload }),
      encoding: isBase64 ? 'base64' : 'text',
    } as const
    try {
      const body = { message, ...(rules && { rules: rules() }) }
      setResult({ input, trace: await call('POST /tenants/{tenant}/rule-tests', { params: { tenant }, body }) })
    } catch (cause) {
      if (!onMistake?.(cause as Error)) throw cause
    }
  }
  const hasOther = newest !== null && (newest !== taken || edited !== null)
  const footer = (
    <>
      <Button submit icon="play">
        Run test
      </Button>
      {hasOther && (
        <Button variant="ghost" icon="refresh" onClick={takeNewest}>
          Use the newest message
        </Button>
      )}
    </>
  )
  const missing = {
    'no-filter': 'Enter a topic filter to look for a recent message.',
    searching: 'Looking for a recent message…',
    done: 'No recent message matches the filter. Edit this example, or wait for one to be published.',
  }[state]
  return (
    <Card title="Test" description="Runs a sample through all of the tenant’s rules. Nothing is published or saved.">
      <Form onSubmit={run} footer={footer}>
        <p class="muted" role="status">
          {edited !== null ? 'Your own sample.' : taken === null ? missing : <Origin {...taken} />}
        </p>
        {newest === null && error !== null && (
          <Notice tone="warn" title="The search for a message failed.">
            <Text value={error.message} max={1000} />
          </Notice>
        )}
        <TextField label="Sample topic" mono required errors={/sample message: .*topic/} {...field('topic')} />
        <TextField
          label="Sample payload"
          mono
          rows={3}
          errors={/sample message: the payload|body is too large/}
          hint={sample.isBase64 && 'In Base64.'}
          {...field('payload')}
        />
        <details class="rules-more">
          <summary>Publisher, properties and previous payload</summary>
          <div class="stack">
            <div class="fields">
              <TextField label="Client id" mono {...field('clientId')} />
              <TextField label="User" mono {...field('user')} />
            </div>
            <TextField
              label="Previous payload"
              mono
              rows={1}
              hint="For rules that act only on a change."
              {...field('previousPayload')}
            />
            <Checkbox label="The payloads are in Base64" {...field('isBase64')} />
            <Checkbox label="Retained" {...field('retain')} />
            <UserProperties
              properties={sample.userProperties}
              onChange={(next) => field('userProperties').onChange([...next])}
            />
          </div>
        </details>
      </Form>
      {result && result.input !== input && <Notice>The rule or the sample has changed since this test.</Notice>}
      {result && <TraceView name={name} trace={result.trace} />}
    </Card>
  )
}

function Origin({ message, source }: Recent): VNode {
  const shownBytes = bytesOf(message).length
  return (
    <>
      {SOURCES[source]}, published <Time at={message.time} />. You can edit it.
      {shownBytes < message.bytes &&
        ` Only the first ${formatBytes(shownBytes)} of ${formatBytes(message.bytes)} are here.`}
    </>
  )
}
