/** The chart on a topic's page. Its whole state is in the route. */
import type { VNode } from 'preact'
import { useEffect, useLayoutEffect, useMemo, useRef, useState } from 'preact/hooks'
import { can, useTenant } from '../../../api/index.ts'
import { formatCount } from '../../../format.ts'
import { href, setQuery, useRoute } from '../../../router.ts'
import { formatZoned } from '../../../time-zone.ts'
import { Badge, Button, Card, Loaded, Notice, Segmented, Text } from '../../../ui/index.ts'
import { records } from '../../stream/common.tsx'
import { CustomRange, IgnoredParts, RangeSelect, ZoneButton } from '../../stream/time-range.tsx'
import type { Message } from '../message.ts'
import { FieldChoice } from './field-choice.tsx'
import { areStates, defaultFields, hasBareId, WHOLE_PAYLOAD } from './fields.ts'
import { Figure } from './figure.tsx'
import { fieldsQuery, parseChoice } from './link.ts'
import { StreamOffer } from './offer.tsx'
import { CsvButton, LinkButton } from './share.tsx'
import { proposeStream } from './siblings.ts'
import { messagesIn } from './snapshot.ts'
import { TopicChoice } from './topic-choice.tsx'
import { useKnownFields, useStoredSample } from './use-fields.ts'
import type { History } from './use-history.ts'
import { useLive } from './use-live.ts'
import { type Progress, useStored } from './use-stored.ts'
import { resetZoom, ZoomButtons, zoomTo } from './zoom.tsx'

/** The horizontal padding of the plot in its card, on both sides together. */
const PADDING_PIXELS = 24

/** The number of messages that decide whether the fields are states. */
const STATE_SAMPLE_SIZE = 25
const DRAWINGS = [
  ['lines', 'Lines'],
  ['steps', 'Steps'],
] as const

const GAP_NOTICES = {
  expired: 'The stream deleted its oldest messages during the query, so the earliest intervals may be incomplete.',
  lost: 'The stream has lost messages in this time range, as after a recovery. The chart shows the others.',
}

interface ChartProps {
  topic: string
  title: VNode
  history: History
  /** The messages that the page has seen, oldest first. */
  live: readonly Message[]
  /** Set if `live` lacks some of the published messages. */
  isSampled: boolean
}

export function TopicChart(props: ChartProps): VNode {
  const { title, history } = props
  const box = useRef<HTMLDivElement>(null)
  const [width, setWidth] = useState(0)
  useLayoutEffect(() => {
    const measure = () => setWidth(box.current!.clientWidth - PADDING_PIXELS)
    const observer = new ResizeObserver(() => requestAnimationFrame(() => box.current && measure()))
    observer.observe(box.current!)
    measure()
    return () => observer.disconnect()
  }, [])
  const mayRead = can('GET /tenants/{tenant}/streams/{name}/fields')
  return (
    <div ref={box}>
      {!mayRead ? (
        <Card title={title}>
          <p class="muted">Charts and stored messages require the API role “publish”.</p>
        </Card>
      ) : history.awaited ? (
        <Card title={title}>
          <Loaded resource={history.awaited}>{() => null}</Loaded>
        </Card>
      ) : (
        width > 0 && <Chart {...props} width={width} />
      )}
    </div>
  )
}

function Chart({ topic, title, history, live, isSampled, width }: ChartProps & { width: number }): VNode {
  const { query } = useRoute()
  const { stream, range, sample } = history
  const { zone } = range
  const isValid = range.problem === null
  // The search for further fields waits for the first rows, so that it does not delay them.
  const [hasRows, setHasRows] = useState(false)
  const inRange = useStoredSample(stream, topic, hasRows && isValid && range.choice !== 'all' ? range.bounds : null)
  const known = useKnownFields(sample, live, inRange.data)
  const { topics, ignored, ...choice } = parseChoice(query, topic)
  const defaults = useRef<string[]>([])
  if (defaults.current.length === 0) defaults.current = defaultFields([...known])
  const chosen = choice.fields.length > 0 ? choice.fields : defaults.current
  // Until a number has been seen, the whole payload is counted. That also lets the user download a topic of texts.
  const fields = chosen.length > 0 ? chosen : [WHOLE_PAYLOAD]
  const examples = sample?.length ? sample : live
  const hasStates = useMemo(() => areStates(fields, examples.slice(0, STATE_SAMPLE_SIZE)), [fields.join(), examples])
  const draw = choice.draw ?? (hasStates ? 'steps' : 'lines')
  const steps = draw === 'steps'

  const stored = useStored(stream && isValid ? { stream, topics, fields, steps, range, width } : null)
  const seen = useLive(topic, stream ? null : live, { fields, steps }, range, width)
  const snapshot = stream ? stored.data : seen
  const { progress, error } = stored
  useEffect(() => setHasRows(stored.data !== undefined), [stored.data === undefined])
  const hasOnlyText =
    chosen.length === 0 &&
    examples.length > 0 &&
    (examples.some(hasBareId) || !snapshot?.rows.some((row) => row.fields[0]!.mean !== null))
  const unrecorded = topics.filter((each) => (stream ? !records(stream, each) : each !== topic))
  const view = {
    ...query,
    ...fieldsQuery(chosen),
    tenant: useTenant(),
    draw,
    tz: zone,
    stream: stream?.name,
    range: range.choice,
    after: null,
  }
  const isWide = query.wide !== undefined

  const actions = (
    <>
      {stream && stored.isLive && snapshot && (
        <Badge tone={error ? 'warn' : 'ok'}>{error ? 'Reconnecting' : 'Live'}</Badge>
      )}
      <LinkButton hash={href(['topics'], view)} />
      {stream && <CsvButton stream={stream} zone={zone} snapshot={progress ? undefined : snapshot} />}
      <span class="history-widen">
        <Button
          small
          variant="ghost"
          icon={isWide ? 'shrink' : 'expand'}
          label={isWide ? 'Show the topic tree' : 'Use the full width'}
          onClick={() => setQuery({ wide: isWide ? null : 1 })}
        />
      </span>
    </>
  )
  const empty = stream ? <NoMessages history={history} /> : <strong>Waiting for a message</strong>
  return (
    <div class="history" aria-busy={progress !== null} data-messages={snapshot && messagesIn(snapshot)}>
      <Card flush title={title} actions={actions}>
        <IgnoredParts ignored={[...range.ignored, ...ignored]} />
        {!stream && (
          <StreamOffer proposal={proposeStream(topic)}>
            {`The chart shows ${isSampled ? 'a sample of the' : 'only'} live values, and forgets them when you leave.`}
          </StreamOffer>
        )}
        <div class="history-controls">
          {stream && <RangeSelect range={range} />}
          <ZoneButton zone={zone} />
          {!hasOnlyText && (
            <Segmented label="Draw as" value={draw} options={DRAWINGS} onChange={(next) => setQuery({ draw: next })} />
          )}
          {!hasOnlyText && <ZoomButtons range={range} shown={snapshot} />}
        </div>
        {stream && <CustomRange range={range} />}
        <div class="history-choices">
          <FieldChoice fields={chosen} known={[...known]} />
          {stream && <TopicChoice stream={stream} topics={topics} />}
        </div>
        {unrecorded.length > 0 && (
          <Notice tone="warn">
            {stream ? `The stream ${stream.name} does not record ` : 'Without a stream, the chart cannot show '}
            <Text mono value={unrecorded.join(', ')} />.
          </Notice>
        )}
        {snapshot?.gap && <Notice tone="warn">{GAP_NOTICES[snapshot.gap]}</Notice>}
        {error && (
          <Notice
            tone={snapshot ? 'warn' : 'bad'}
            title={snapshot ? 'The chart is not up to date.' : 'Could not load the chart.'}
            action={
              error.status === 400 ? (
                <Button small onClick={resetView}>
                  Reset view
                </Button>
              ) : (
                <Button small onClick={stored.refresh}>
                  Retry
                </Button>
              )
            }
          >
            <Text value={error.message} max={1000} />
          </Notice>
        )}
        <div class="history-body">
          {hasOnlyText ? (
            <p class="topics-waiting muted">
              <strong>No numbers to chart.</strong> The sampled payloads have only texts or ids.
            </p>
          ) : snapshot ? (
            <Figure
              snapshot={snapshot}
              zone={zone}
              width={width}
              empty={empty}
              onZoom={(span) => zoomTo(range, span, snapshot)}
              onReset={resetZoom}
            />
          ) : (
            progress && <div class="history-placeholder" />
          )}
          {progress && !hasOnlyText && <Loading {...progress} />}
        </div>
      </Card>
    </div>
  )
}

function resetView(): void {
  setQuery({
    fields: null,
    compare: null,
    draw: null,
    range: null,
    from: null,
    to: null,
    tz: null,
    unzoomed: null,
  })
}

function Loading({ fraction, messages }: Progress): VNode {
  const percent = Math.floor(fraction * 100)
  return (
    <div class="history-loading">
      <progress aria-label="Reading the stream" max={100} value={percent} />
      {messages === 0 && percent === 0
        ? 'Reading the stream…'
        : `${percent} % · ${formatCount(messages)} messages read`}
    </div>
  )
}

function NoMessages({ history: { sample, range } }: { history: History }): VNode {
  const newest = sample?.[0]
  const showAll = () => setQuery({ range: 'all', from: null, to: null, unzoomed: null, after: null })
  return (
    <>
      <strong>Nothing was recorded in this time range</strong>
      {newest && <span>The newest message is from {formatZoned(Date.parse(newest.time), range.zone)}.</span>}
      {newest && range.choice !== 'all' && (
        <Button small onClick={showAll}>
          Show all time
        </Button>
      )}
    </>
  )
}
