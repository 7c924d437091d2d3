import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { NO_SIZE_LIMIT } from '../../../domain/stream-size-limit.ts'
import { call, can, type Result, usePoll, useTenant } from '../../api/index.ts'
import { formatBytes, formatCount, formatDuration, plural, UNKNOWN } from '../../format.ts'
import { filterProblem, topicProblem } from '../../name-problems.ts'
import { href, navigate, setQuery, useRoute } from '../../router.ts'
import {
  Button,
  Card,
  type Column,
  confirmAction,
  Icon,
  Loaded,
  Notice,
  Page,
  SearchField,
  Stat,
  Table,
  Tabs,
  Text,
  Time,
} from '../../ui/index.ts'
import { Filters, State, type Stream } from './common.tsx'
import { EditDialog } from './editor.tsx'
import { StoredMessages } from './messages.tsx'
import { PurgeDialog } from './purge.tsx'
import { parseRange } from './range.ts'
import { Readers } from './readers.tsx'
import { CustomRange, IgnoredParts, RangeSelect, ZoneButton } from './time-range.tsx'

type Details = Result<'GET /tenants/{tenant}/streams/{name}'>
type Partition = Details['partitionStatus'][number]

const PAGE_SIZE = 25

const PARTITION_COLUMNS: Column<Partition>[] = [
  { header: 'Partition', cell: (row) => row.partition },
  { header: 'Leader', cell: (row) => <Text value={row.leader ?? UNKNOWN} /> },
  { header: 'Messages', kind: 'number', cell: (row) => formatCount(row.messages) },
  { header: 'Size', kind: 'number', cell: (row) => <span class="nowrap">{formatBytes(row.bytes)}</span> },
  { header: 'First offset', kind: 'number', wide: true, cell: (row) => formatCount(row.firstOffset) },
  { header: 'Next offset', kind: 'number', wide: true, cell: (row) => formatCount(row.nextOffset) },
  { header: 'Oldest', wide: true, cell: (row) => <Time at={row.oldestAt} /> },
  { header: 'Newest', wide: true, cell: (row) => <Time at={row.newestAt} /> },
]

export function StreamPage({ name }: { name: string }): VNode {
  const details = usePoll('GET /tenants/{tenant}/streams/{name}', { params: { tenant: useTenant(), name } })
  const stream = details.data
  return (
    <Page
      back={{ href: href(['streams']), label: 'Streams' }}
      title={<Text value={name} />}
      description={stream && <Filters filters={stream.filters} />}
      actions={stream && <Actions stream={stream} />}
    >
      <Loaded resource={details}>{(loaded) => <Overview stream={loaded} />}</Loaded>
    </Page>
  )
}

function Actions({ stream }: { stream: Stream }): VNode {
  const [dialog, setDialog] = useState<'edit' | 'purge' | null>(null)
  const { tenant, name, declaredBy } = stream
  const isEditable = declaredBy.length === 0
  const remove = () =>
    confirmAction({
      title: 'Delete this stream?',
      message: 'It stops recording, and all of its messages are deleted. This cannot be undone.',
      action: 'Delete stream',
      typed: name,
      run: async () => {
        await call('DELETE /tenants/{tenant}/streams/{name}', { params: { tenant, name } })
        navigate(['streams'])
      },
      done: 'Stream deleted',
    })
  return (
    <>
      <State stream={stream} />
      {isEditable && can('PUT /tenants/{tenant}/streams/{name}') && (
        <Button icon="edit" onClick={() => setDialog('edit')}>
          Edit
        </Button>
      )}
      {can('DELETE /tenants/{tenant}/streams/{name}/messages') && (
        <Button onClick={() => setDialog('purge')}>Purge</Button>
      )}
      {isEditable && can('DELETE /tenants/{tenant}/streams/{name}') && (
        <Button variant="danger" icon="trash" onClick={remove}>
          Delete
        </Button>
      )}
      {dialog === 'edit' && <EditDialog stream={stream} onClose={() => setDialog(null)} />}
      {dialog === 'purge' && <PurgeDialog stream={stream} onClose={() => setDialog(null)} />}
    </>
  )
}

function Overview({ stream }: { stream: Details }): VNode {
  const { name, declaredBy, error } = stream
  const mayRead = can('GET /tenants/{tenant}/streams/{name}/messages')
  const views = [...(mayRead ? ['Messages'] : []), 'Readers', 'Partitions']
  const tabs = views.map((label) => {
    const id = label.toLowerCase()
    return { id, label, href: href(['streams', name, id]) }
  })
  const asked = useRoute().path[2]
  const current = (tabs.find(({ id }) => id === asked) ?? tabs[0]!).id
  return (
    <>
      {error && (
        <Notice tone="bad" title="The partitions cannot be read.">
          <Text value={error} max={1000} />
        </Notice>
      )}
      {stream.state === 'restoring' && (
        <Notice tone="warn" title="This stream does not record yet.">
          It starts when its restore has finished. If the restore was interrupted, run it again.
        </Notice>
      )}
      {declaredBy.length > 0 && (
        <Notice>
          The configuration file of <Text value={declaredBy.join(', ')} /> defines this stream. Change it there.
        </Notice>
      )}
      <div class="stats">
        <Stat
          label="Messages"
          value={formatCount(stream.messages)}
          hint={`in ${plural(stream.partitions, 'partition')}`}
        />
        <Stat
          label="Size"
          value={formatBytes(stream.bytes)}
          hint={stream.retentionBytes < NO_SIZE_LIMIT ? `of ${formatBytes(stream.retentionBytes)}` : 'no limit'}
        />
        <Stat
          label="Oldest message"
          value={<Time at={stream.oldestAt} />}
          hint={`kept for ${formatDuration(stream.retentionMs)}`}
        />
        <Stat label="Newest message" value={<Time at={stream.newestAt} />} />
      </div>
      <Tabs label="Stream views" current={current} tabs={tabs} />
      {current === 'messages' && <Messages stream={stream} />}
      {current === 'readers' && <Readers stream={stream} />}
      {current === 'partitions' && (
        <Card flush>
          <Table
            label="Partitions"
            rows={stream.partitionStatus}
            rowKey={(row) => row.partition}
            columns={PARTITION_COLUMNS}
            empty={<p class="topics-waiting muted">The state of the partitions is unknown.</p>}
          />
        </Card>
      )}
    </>
  )
}

function Messages({ stream }: { stream: Stream }): VNode {
  const { query } = useRoute()
  const { filter = '', from, to, tz } = query
  const range = parseRange(query, 'all')
  const problem = filterProblem(filter)
  return (
    <Card flush>
      <div class="toolbar streams-toolbar">
        <SearchField
          label="Topic filter"
          placeholder="Topic or filter, such as a/#"
          value={filter}
          onChange={(text) => setQuery({ filter: text, after: null })}
        />
        <RangeSelect range={range} />
        <ZoneButton zone={range.zone} />
        {filter !== '' && topicProblem(filter) === null && (
          <a
            class="button"
            href={href(['topics'], { topic: filter, stream: stream.name, range: query.range, from, to, tz })}
          >
            <Icon name="overview" />
            Chart this topic
          </a>
        )}
        <CustomRange range={range} />
      </div>
      <IgnoredParts ignored={range.ignored} />
      {problem !== null && <Notice tone="bad">{problem}</Notice>}
      {problem === null && range.problem === null && (
        <StoredMessages
          selection={{ stream, filter: filter || null, bounds: range.bounds }}
          zone={range.zone}
          pageSize={PAGE_SIZE}
          withTopic
        />
      )}
    </Card>
  )
}
