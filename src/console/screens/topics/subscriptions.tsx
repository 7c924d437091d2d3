import type { VNode } from 'preact'
import { call, type Result, useLoad, useTenant } from '../../api/index.ts'
import { setQuery, useRoute } from '../../router.ts'
import {
  Badge,
  Card,
  type Column,
  Empty,
  Loaded,
  Pager,
  SearchField,
  SilentNodes,
  Table,
  Text,
} from '../../ui/index.ts'
import { ClientLink } from './receivers.tsx'

type Found = Result<'GET /tenants/{tenant}/subscriptions'>
type Row = Found['subscriptions'][number]

const POLL_MS = 15_000
/** Maximum requests for one page. A response is empty if none of the sessions that it examined matches. */
const REQUESTS_MAX = 10

const COLUMNS: Column<Row>[] = [
  { header: 'Client', cell: ({ client }) => <ClientLink client={client} /> },
  { header: 'Topic filter', cell: ({ filter }) => <Text mono value={filter} /> },
  { header: 'QoS', cell: ({ qos }) => qos },
  { header: 'Options', wide: true, cell: optionsOf },
  { header: 'Node', wide: true, cell: ({ node }) => (node === null ? <Badge>Offline</Badge> : <Text value={node} />) },
]

/** The subscriptions of all of the tenant's sessions. */
export function AllSubscriptions(): VNode {
  const tenant = useTenant()
  const { search = '', after = '' } = useRoute().query
  const load = async (signal: AbortSignal) => {
    const read = (from: string) =>
      call('GET /tenants/{tenant}/subscriptions', { params: { tenant }, query: { search, after: from } }, signal)
    let found = await read(after)
    for (let i = 1; i < REQUESTS_MAX && found.subscriptions.length === 0 && found.next !== null; i++)
      found = await read(found.next)
    return found
  }
  const page = useLoad(JSON.stringify([tenant, search, after]), load, { everyMs: POLL_MS, keep: true })
  return (
    <Card flush>
      <div class="toolbar">
        <SearchField
          label="Search subscriptions"
          placeholder="Filter or client id"
          value={search}
          onChange={(text) => setQuery({ search: text || null, after: null })}
        />
      </div>
      <Loaded resource={page}>
        {({ subscriptions, next, silent }) => (
          <>
            <SilentNodes nodes={silent} />
            <Table
              label="Subscriptions"
              rows={subscriptions}
              rowKey={({ client, filter }) => `${client}\0${filter}`}
              columns={COLUMNS}
              empty={
                next !== null ? (
                  <Empty title="No match so far">
                    The search has not reached the last session. Choose Next to continue.
                  </Empty>
                ) : (
                  <Empty icon="topics" title={search === '' ? 'No subscriptions' : 'No matching subscriptions'}>
                    The subscriptions of connected clients and of offline sessions appear here.
                  </Empty>
                )
              }
            />
            <Pager rows={subscriptions} next={next} />
          </>
        )}
      </Loaded>
    </Card>
  )
}

function optionsOf({ noLocal, retainAsPublished, subscriptionId }: Row): string {
  const options = [
    noLocal && 'No Local',
    retainAsPublished && 'Retain As Published',
    subscriptionId !== 0 && `Identifier ${subscriptionId}`,
  ]
  return options.filter(Boolean).join(', ')
}
