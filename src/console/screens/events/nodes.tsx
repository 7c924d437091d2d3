import type { VNode } from 'preact'
import { usePoll } from '../../api/index.ts'
import { useRoute } from '../../router.ts'
import { Badge, Card, type Column, Empty, Loaded, Pager, Table, Text } from '../../ui/index.ts'
import { EventTime, type RecentEvent } from './event-table.tsx'

const PAGE_SIZE = 200

const COLUMNS: Column<RecentEvent>[] = [
  { header: 'Time', cell: ({ time }) => <EventTime at={time} /> },
  {
    header: 'Event',
    cell: ({ problem, detail }) => <Badge tone={problem ? 'warn' : 'neutral'}>{String(detail.reason)}</Badge>,
  },
  { header: 'Details', cell: ({ detail }) => <Text value={String(detail.message)} max={500} /> },
  { header: 'Seen by', wide: true, cell: ({ node }) => <Text value={node} /> },
]

/** Shows when nodes joined, failed, were cut off or returned. */
export function NodeEvents(): VNode {
  const { after } = useRoute().query
  const query = { type: 'node.changed', limit: PAGE_SIZE, ...(after !== undefined && { after }) } as const
  const page = usePoll('GET /events', { query }, { keep: true })
  const empty = (
    <Empty icon="events" title="No node has joined or failed">
      The running nodes remember what they have seen since their start.
    </Empty>
  )
  return (
    <Card flush>
      <Loaded resource={page}>
        {({ events, next }) => (
          <>
            <Table label="Node events" rows={events} rowKey={({ id }) => id} columns={COLUMNS} empty={empty} />
            <Pager rows={events} next={next} />
          </>
        )}
      </Loaded>
    </Card>
  )
}
