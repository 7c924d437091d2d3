import type { VNode } from 'preact'
import { usePoll, useTenant } from '../../api/index.ts'
import { formatCount, formatRate } from '../../format.ts'
import { href, setQuery, useRoute } from '../../router.ts'
import {
  Badge,
  Card,
  type Column,
  Empty,
  Loaded,
  Notice,
  Page,
  Select,
  SilentNodes,
  Table,
  Text,
} from '../../ui/index.ts'
import { ConnectorProblems, useConnectors } from '../connectors/problems.tsx'
import { useDeclaring } from '../groups/declaring.tsx'
import { Fill, formatExpiry, formatOldest, formatSize, type Queue } from './common.tsx'
import { ProblemBadges, QueueProblems, useQueueProblems } from './problems.tsx'
import { QueuePage } from './queue.tsx'
import { SpaceNotice } from './space.tsx'

const KINDS = ['session', 'group', 'dead-letters'] as const
const SORTS = [
  ['messages', 'Most messages'],
  ['bytes', 'Largest'],
  ['fill', 'Fullest'],
  ['age', 'Oldest message'],
  ['dropped', 'Most dropped'],
] as const

const COLUMNS: Column<Queue>[] = [
  {
    header: 'Queue',
    cell: (queue) => (
      <>
        <a href={href(['queues', queue.name], { kind: queue.kind })}>
          <Text mono value={queue.name} />
        </a>{' '}
        <ProblemBadges queue={queue} />
      </>
    ),
  },
  {
    header: 'Consumers',
    wide: true,
    cell: ({ consumers }) =>
      consumers === 0 ? <Badge>Offline</Badge> : <Badge tone="ok">{`${formatCount(consumers)} online`}</Badge>,
  },
  {
    header: 'Messages',
    kind: 'number',
    cell: ({ kind, messages, deadLetters }) => formatCount(kind === 'dead-letters' ? deadLetters : messages),
  },
  { header: 'Size', kind: 'number', wide: true, cell: formatSize },
  { header: 'Limit', wide: true, cell: (queue) => <Fill queue={queue} /> },
  { header: 'Oldest', kind: 'number', wide: true, cell: formatOldest },
  { header: 'Expires', kind: 'number', wide: true, cell: formatExpiry },
  { header: 'In', kind: 'number', wide: true, cell: ({ inPerSecond }) => formatRate(inPerSecond) },
  { header: 'Out', kind: 'number', wide: true, cell: ({ outPerSecond }) => formatRate(outPerSecond) },
  {
    header: 'Dropped',
    kind: 'number',
    cell: ({ dropped }) => (dropped ? <Badge tone="bad">{formatCount(dropped)}</Badge> : formatCount(dropped)),
  },
]

export function QueuesScreen(): VNode {
  const tenant = useTenant()
  const { path, query } = useRoute()
  const [, queue = ''] = path
  const kind = KINDS.find((each) => each === query.kind)
  if (queue === '') return <QueueList kind={kind} />
  return <QueuePage key={queue} of={{ params: { tenant, queue }, query: { kind } }} />
}

function QueueList({ kind }: { kind: Queue['kind'] | undefined }): VNode {
  const { query } = useRoute()
  const tenant = useTenant()
  const declaring = useDeclaring()
  const [sort] = SORTS.find(([each]) => each === query.sort) ?? SORTS[0]
  const list = usePoll('GET /tenants/{tenant}/queues', { params: { tenant }, query: { kind, sort } }, { keep: true })
  const problems = useQueueProblems(tenant)
  const connectors = useConnectors(tenant)
  const empty = (
    <Empty icon="ok" title="No queue is behind">
      Shared groups appear here, and so do persistent sessions while messages wait for them.
    </Empty>
  )
  return (
    <Page title="Queues" description="The sessions and shared groups that are furthest behind.">
      {list.data?.indexing && <Notice>A node is still indexing its queues, so some may be missing.</Notice>}
      <SpaceNotice tenant={tenant} />
      <QueueProblems data={problems} withTenant={false} />
      <ConnectorProblems connectors={connectors} withTenant={false} />
      <Card flush>
        <div class="toolbar">
          <Select
            label="Kind"
            value={kind ?? ''}
            options={[
              ['', 'Sessions and groups'],
              ['session', 'Sessions'],
              ['group', 'Groups'],
            ]}
            onChange={(value) => setQuery({ kind: value || null })}
          />
          <Select label="Sort by" value={sort} options={SORTS} onChange={(value) => setQuery({ sort: value })} />
        </div>
        <Loaded resource={list}>
          {({ queues, silent }) => (
            <>
              <SilentNodes nodes={silent} />
              <Table
                label="Queues"
                rows={queues}
                rowKey={(row) => `${row.kind} ${row.name}`}
                columns={[
                  ...COLUMNS,
                  {
                    header: 'Actions',
                    kind: 'actions',
                    wide: true,
                    cell: (row) => row.kind === 'group' && declaring.action(row.name),
                  },
                ]}
                empty={empty}
              />
            </>
          )}
        </Loaded>
      </Card>
      {list.data?.more && <p class="muted">Further queues are not shown. Find a session’s queue under Clients.</p>}
      {declaring.dialog}
    </Page>
  )
}
