import type { VNode } from 'preact'
import { useRef, useState } from 'preact/hooks'
import { type Result, type StreamStatus, useStream, useTenant } from '../../api/index.ts'
import { formatBytes } from '../../format.ts'
import { href } from '../../router.ts'
import { BROWSER_ZONE, formatZoned } from '../../time-zone.ts'
import { Badge, Dialog, Notice, SilentNodes, Table, Text } from '../../ui/index.ts'
import type { Message } from './message.ts'
import { MessageView, Preview } from './payload.tsx'

type Sample = Result<'GET /tenants/{tenant}/messages/sample'>['sample']

/** Maximum number of sampled messages that the console keeps for display. */
const KEPT_MAX = 500
/** The message rate is averaged over this many samples. */
const RATE_SAMPLES = 10

export interface Received extends Message {
  serial: number
}

export interface Samples {
  /** The sampled messages, oldest first. */
  messages: readonly Received[]
  matched: number
  perSecond: number | null
  /** True if the recent samples contain only some of the matching messages. */
  isSampled: boolean
  silent: Sample['silent']
  status: StreamStatus
  clear(): void
}

/**
 * Collects a sample of the messages that match `filter`, while `isOn` is true. To change the filter, remount the
 * component that uses this hook.
 */
export function useSamples(filter: string, isOn: boolean): Samples {
  const tenant = useTenant()
  const empty = { messages: [] as Received[], matched: 0, recent: [] as Sample[] }
  const [{ messages, matched, recent }, setState] = useState(empty)
  const serial = useRef(0)
  const input = isOn ? { params: { tenant }, query: { filter } } : null
  const status = useStream('GET /tenants/{tenant}/messages/sample', input, (events) => {
    const samples = events.filter(({ event }) => event === 'sample').map(({ data }) => data as Sample)
    const added = samples.flatMap((sample) => sample.messages).map((each) => ({ ...each, serial: serial.current++ }))
    setState((old) => ({
      messages: added.length === 0 ? old.messages : [...old.messages, ...added].slice(-KEPT_MAX),
      matched: old.matched + sum(samples, (sample) => sample.matched),
      recent: [...old.recent, ...samples].slice(-RATE_SAMPLES),
    }))
  })
  const seconds = sum(recent, (sample) => sample.seconds)
  return {
    messages,
    matched,
    perSecond: seconds === 0 || status.state !== 'open' ? null : sum(recent, (sample) => sample.matched) / seconds,
    isSampled: recent.some((sample) => sample.matched > sample.messages.length),
    silent: recent.at(-1)?.silent ?? [],
    status,
    clear: () => setState((old) => ({ ...empty, recent: old.recent })),
  }
}

function sum(samples: readonly Sample[], pick: (sample: Sample) => number): number {
  return samples.reduce((total, sample) => total + pick(sample), 0)
}

export function StreamBadge({ samples: { status, isSampled } }: { samples: Samples }): VNode {
  if (status.state === 'open') return <Badge tone={isSampled ? 'info' : 'ok'}>{isSampled ? 'Sampled' : 'Live'}</Badge>
  if (status.state === 'reconnecting') return <Badge tone="warn">Reconnecting</Badge>
  return <Badge>{{ idle: 'Paused', connecting: 'Connecting', ended: 'Stopped' }[status.state]}</Badge>
}

export function StreamProblems({ samples: { status, silent } }: { samples: Samples }): VNode | null {
  if (status.state !== 'ended' || status.error === null) return <SilentNodes nodes={silent} />
  return (
    <Notice tone="bad">
      <Text value={status.error.message} max={1000} />
    </Notice>
  )
}

function topicLink({ topic }: Message, query: MessageTableProps['linkQuery']): VNode {
  return (
    <a class="topics-link" href={href(['topics'], { topic, ...query })}>
      <Text mono value={topic} max={120} />
    </a>
  )
}

interface MessageTableProps {
  label?: string
  messages: readonly Received[]
  rowsMax: number
  withTopic: boolean
  withDate?: boolean
  zone?: string
  /** Further parameters for the links to topics. */
  linkQuery?: Record<string, string | undefined>
  empty: VNode
}

/**
 * A table of messages, newest first. A selected message opens in a dialog, which keeps showing it while new messages
 * arrive.
 */
export function MessageTable(props: MessageTableProps): VNode {
  const { label = 'Messages', messages, rowsMax, withTopic, withDate, zone = BROWSER_ZONE, linkQuery, empty } = props
  const [opened, setOpened] = useState<Message | null>(null)
  return (
    <div class={withDate ? 'topics-messages topics-dated' : 'topics-messages'}>
      <Table<Received>
        label={label}
        rows={messages.slice(-rowsMax).reverse()}
        rowKey={(row) => row.serial}
        empty={empty}
        columns={[
          {
            header: 'Time',
            cell: (row) => (
              <button type="button" class="topics-link" title="Show this message" onClick={() => setOpened(row)}>
                {formatZoned(Date.parse(row.time), zone).slice(withDate ? 0 : 11)}
              </button>
            ),
          },
          withTopic && {
            header: 'Topic',
            wide: true,
            cell: (row) => topicLink(row, linkQuery),
          },
          {
            header: 'Payload',
            cell: (row) => (
              <>
                {withTopic && <div class="topics-message-topic">{topicLink(row, linkQuery)}</div>}
                <Preview message={row} />
              </>
            ),
          },
          { header: 'QoS', kind: 'number', wide: true, cell: (row) => `${row.qos}${row.retain ? ', retain' : ''}` },
          { header: 'Size', kind: 'number', wide: true, cell: (row) => formatBytes(row.bytes) },
        ]}
      />
      {opened && (
        <Dialog wide title={<Text mono value={opened.topic} />} onClose={() => setOpened(null)}>
          <MessageView message={opened} />
        </Dialog>
      )}
    </div>
  )
}
