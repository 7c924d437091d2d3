import type { ComponentChildren, VNode } from 'preact'
import { useMemo } from 'preact/hooks'
import { formatBytes, formatDuration } from '../../format.ts'
import { href, useQueryParam } from '../../router.ts'
import { CopyButton, Details, Scrollable, Segmented, Text, Time } from '../../ui/index.ts'
import { bytesOf, hexDump, hexOf, indentJson, type Message } from './message.ts'

const PREVIEW_CHARACTERS = 120
const PREVIEW_BYTES = 16
/** Maximum characters of a payload that are rendered. Copying is not limited. */
const TEXT_MAX = 32_768
const HEX_BYTES_MAX = 4096

/** The beginning of a payload, on one line. */
export function Preview({ message }: { message: Message }): VNode {
  const { payload, payloadBase64, bytes } = message
  if (bytes === 0) return <span class="muted">empty</span>
  if (payload !== undefined) return <Text mono value={payload.slice(0, PREVIEW_CHARACTERS)} />
  if (payloadBase64 === undefined) return <span class="muted">{formatBytes(bytes)}</span>
  const start = bytesOf({ ...message, payloadBase64: payloadBase64.slice(0, 24) }).subarray(0, PREVIEW_BYTES)
  return <span class="mono">{`0x ${hexOf(start)}${bytes > start.length ? ' …' : ''}`}</span>
}

interface MessageViewProps {
  message: Message
  /** Shown instead of the time and the publisher, for a message that is not published yet. */
  origin?: [string, ComponentChildren][]
}

/** A message's payload as text, JSON or hex, followed by its properties. */
export function MessageView({ message, origin }: MessageViewProps): VNode {
  const hasPayload = message.payload !== undefined || message.payloadBase64 !== undefined
  const { clientId, contentType, responseTopic, expirySeconds, userProperties = {} } = message
  const correlation = message.correlationData ?? message.correlationDataBase64
  const properties = Object.entries(userProperties).flatMap(([name, values]) =>
    [values].flat().map((value) => `${name}: ${value}`),
  )
  const publisher = clientId && (
    <a href={href(['clients', clientId])}>
      <Text mono value={clientId} />
    </a>
  )
  const published: MessageViewProps['origin'] = [
    ['Published', <Time key="time" at={message.time} />],
    ['Publisher', publisher || 'Broker or API'],
  ]
  return (
    <>
      {hasPayload ? (
        <Payload message={message} />
      ) : (
        <p class="muted">Reading payloads requires the API role “publish”.</p>
      )}
      <Details
        items={[
          ...(origin ?? published),
          ['Delivery', `QoS ${message.qos}${message.retain ? ', retain' : ''}`],
          expirySeconds !== undefined && [
            origin ? 'Message expiry' : 'Expires in',
            formatDuration(expirySeconds * 1000),
          ],
          contentType !== undefined && ['Content type', <Text key="type" value={contentType} />],
          responseTopic !== undefined && ['Response topic', <Text key="response" mono value={responseTopic} />],
          correlation !== undefined && ['Correlation data', <Text key="correlation" mono value={correlation} />],
          properties.length > 0 && [
            'User properties',
            <Text key="properties" mono multiline max={2048} value={properties.join('\n')} />,
          ],
        ]}
      />
    </>
  )
}

function Payload({ message }: { message: Message }): VNode {
  const [chosen, choose] = useQueryParam('format')
  const [bytes, json] = useMemo(() => [bytesOf(message), indentJson(message.payload)] as const, [message])
  const isText = message.payload !== undefined
  const automatic = !isText ? 'hex' : json !== null && /^[{[]/.test(json) ? 'json' : 'text'
  const format = ['text', 'json', 'hex'].includes(chosen) ? chosen : automatic
  const text = message.payload ?? new TextDecoder().decode(bytes)
  const shownBytes = format === 'hex' ? Math.min(bytes.length, HEX_BYTES_MAX) : bytes.length
  const shown = format === 'hex' ? hexDump(bytes.subarray(0, shownBytes)) : format === 'json' ? (json ?? text) : text
  const notes = [
    shownBytes < message.bytes
      ? `First ${formatBytes(shownBytes)} of ${formatBytes(message.bytes)}`
      : formatBytes(message.bytes),
    format === 'json' && json === null && 'not valid JSON',
    format === 'text' && !isText && 'not valid UTF-8',
  ]
  const formats = [
    ['text', 'Text'],
    ['json', 'JSON'],
    ['hex', 'Hex'],
  ] as const
  return (
    <div class="topics-payload">
      <div class="row">
        <Segmented<string> label="Payload format" value={format} onChange={choose} options={formats} />
        <span class="muted">{notes.filter(Boolean).join(', ')}</span>
        <CopyButton label="Copy payload" value={format === 'hex' ? hexOf(bytes) : text} />
      </div>
      <Scrollable label="Payload" class={format === 'hex' ? 'topics-hex' : ''}>
        <pre>{shown === '' ? <span class="muted">empty</span> : <Text multiline max={TEXT_MAX} value={shown} />}</pre>
      </Scrollable>
    </div>
  )
}
