import type { VNode } from 'preact'
import { call, type Result, useLoad } from '../../api/index.ts'
import { formatCount, formatDuration } from '../../format.ts'
import { href, useRoute } from '../../router.ts'
import { Badge, Card, type Column, Empty, Loaded, Pager, SilentNodes, Table, Text } from '../../ui/index.ts'
import type { Stream } from './common.tsx'

type Reader = Result<'GET /tenants/{tenant}/streams/{name}/readers'>['readers'][number]

const PAGE_SIZE = 50
const LIST_EVERY_MS = 5000
/** Maximum requests for one page. A response is empty if none of the sessions that it examined reads the stream. */
const REQUESTS_MAX = 10

const COLUMNS: Column<Reader>[] = [
  {
    header: 'Reader',
    cell: ({ client, subscription }) => (
      <>
        <a href={href(['clients', client])}>
          <Text mono value={client} />
        </a>
        <small>
          <Text mono value={subscription} max={120} />
        </small>
      </>
    ),
  },
  { header: 'Node', cell: ({ node }) => (node === null ? <Badge>Offline</Badge> : <Text value={node} />) },
  {
    header: 'Lag',
    kind: 'number',
    cell: ({ lagMessages, lagMs }) => (
      <>
        {formatCount(lagMessages)}
        {!!lagMs && <small class="nowrap">{formatDuration(lagMs)}</small>}
      </>
    ),
  },
  {
    header: 'Missed',
    kind: 'number',
    cell: ({ missed }) => (missed ? <Badge tone="warn">{formatCount(missed)}</Badge> : formatCount(missed)),
  },
]

export function Readers({ stream: { tenant, name } }: { stream: Stream }): VNode {
  const { after = null } = useRoute().query
  const load = async (signal: AbortSignal) => {
    const read = (from: string | null) =>
      call(
        'GET /tenants/{tenant}/streams/{name}/readers',
        { params: { tenant, name }, query: { after: from, limit: PAGE_SIZE } },
        signal,
      )
    let found = await read(after)
    for (let i = 1; i < REQUESTS_MAX && found.readers.length === 0 && found.next !== null; i++)
      found = await read(found.next)
    return found
  }
  const page = useLoad(JSON.stringify([tenant, name, after]), load, { everyMs: LIST_EVERY_MS, keep: true })
  return (
    <Card flush>
      <Loaded resource={page}>
        {({ readers, next, silent }) => (
          <>
            <SilentNodes nodes={silent} />
            <Table
              label="Readers"
              rows={readers}
              rowKey={(row) => `${row.client}\0${row.subscription}`}
              columns={COLUMNS}
              empty={
                next === null ? (
                  <Empty icon="clients" title="No readers">
                    A client reads this stream by subscribing to <Text mono value={`$stream/${name}@earliest`} />.
                  </Empty>
                ) : (
                  <Empty title="No reader so far">
                    The search has not reached the last session. Choose Next to continue.
                  </Empty>
                )
              }
            />
            <Pager rows={readers} next={next}>
              {readers.length > 0 &&
                'Lag counts all messages after the reader’s position, even if its filter skips them. Missed messages expired before it read them.'}
            </Pager>
          </>
        )}
      </Loaded>
    </Card>
  )
}
