/** The stored messages on a topic's page. */
import type { VNode } from 'preact'
import { can } from '../../api/index.ts'
import { href, setQuery } from '../../router.ts'
import { Card, Select, Text } from '../../ui/index.ts'
import { StoredMessages } from '../stream/messages.tsx'
import { CustomRange, RangeSelect, ZoneButton } from '../stream/time-range.tsx'
import { StreamOffer } from './chart/offer.tsx'
import { proposeStream } from './chart/siblings.ts'
import type { History } from './chart/use-history.ts'

const PAGE_SIZE = 10

interface StoredProps {
  topic: string
  history: History
  /** A branch lists the messages of its subtree. */
  isBranch: boolean
  /** Set if a chart above has the controls of the time range, and offers a stream. */
  hasChart: boolean
}

export function Stored({
  topic,
  history: { streams, stream, range, awaited },
  isBranch,
  hasChart,
}: StoredProps): VNode | null {
  const filter = isBranch ? `${topic}/#` : topic
  if (stream === undefined) {
    if (hasChart || awaited) return null
    return <StreamOffer proposal={{ ...proposeStream(topic), filter }}>Its past messages are not stored.</StreamOffer>
  }
  const source = (
    <>
      From the stream{' '}
      <a class="streams-source" href={href(['streams', stream.name])}>
        <Text value={stream.name} />
      </a>
      . Times are in {range.zone}.
    </>
  )
  if (!can('GET /tenants/{tenant}/streams/{name}/messages')) {
    return (
      <Card title="History" description={source}>
        <p class="muted">Reading stored messages requires the API role “publish”.</p>
      </Card>
    )
  }
  const choice = streams.length > 1 && (
    <Select
      label="Stream"
      hideLabel
      value={stream.name}
      options={streams.map(({ name }) => name)}
      onChange={(name) => setQuery({ stream: name, after: null })}
    />
  )
  return (
    <Card flush title="History" description={source} actions={choice}>
      {!hasChart && (
        <div class="toolbar streams-toolbar">
          <RangeSelect range={range} />
          <ZoneButton zone={range.zone} />
          <CustomRange range={range} />
        </div>
      )}
      {range.problem === null && (
        <StoredMessages
          selection={{ stream, filter, bounds: range.bounds }}
          zone={range.zone}
          pageSize={PAGE_SIZE}
          withTopic={isBranch}
        />
      )}
    </Card>
  )
}
