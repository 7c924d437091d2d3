import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { NO_SIZE_LIMIT } from '../../../domain/stream-size-limit.ts'
import { call, can, useLoad, useTenant } from '../../api/index.ts'
import { formatBytes, formatCount, formatDuration } from '../../format.ts'
import { href, navigate, setQuery, useQueryParam, useRoute } from '../../router.ts'
import { Button, Card, type Column, Empty, Loaded, Page, Pager, Segmented, Table, Text, Time } from '../../ui/index.ts'
import { Filters, State, type Stream } from './common.tsx'
import { CreateDialog } from './editor.tsx'
import { StreamPage } from './stream.tsx'

const SCOPES = [
  ['', 'This tenant'],
  ['all', 'All tenants'],
] as const
/** Listing streams queries each of their partitions. */
const LIST_EVERY_MS = 10_000
const PAGE_LIMIT = 100

export function StreamsScreen(): VNode {
  const [, name] = useRoute().path
  return name === undefined ? <StreamList /> : <StreamPage key={name} name={name} />
}

function StreamList(): VNode {
  const tenant = useTenant()
  const [scope] = useQueryParam('scope')
  const setScope = (chosen: string) => setQuery({ scope: chosen, after: null })
  const query = { after: useRoute().query.after, limit: PAGE_LIMIT }
  const [isCreating, setCreating] = useState(false)
  const isAll = scope === 'all' && can('GET /streams')
  const load = (signal: AbortSignal) =>
    isAll
      ? call('GET /streams', { query }, signal)
      : call('GET /tenants/{tenant}/streams', { params: { tenant }, query }, signal)
  const list = useLoad(JSON.stringify([isAll, tenant, query]), load, { everyMs: LIST_EVERY_MS })
  const columns: (Column<Stream> | false)[] = [
    {
      header: 'Stream',
      cell: (row) => (
        <>
          <a href={href(['streams', row.name], isAll ? { tenant: row.tenant } : {})}>
            <Text value={row.name} />
          </a>
          <small>
            <Filters filters={row.filters} max={3} />
          </small>
        </>
      ),
    },
    isAll && { header: 'Tenant', cell: (row) => <Text value={row.tenant} /> },
    { header: 'State', cell: (row) => <State stream={row} /> },
    { header: 'Messages', kind: 'number', wide: true, cell: (row) => formatCount(row.messages) },
    { header: 'Size', kind: 'number', cell: (row) => <span class="nowrap">{formatBytes(row.bytes)}</span> },
    { header: 'Oldest message', wide: true, cell: (row) => <Time at={row.oldestAt} /> },
    {
      header: 'Retention',
      wide: true,
      cell: ({ retentionMs, retentionBytes }) =>
        formatDuration(retentionMs) + (retentionBytes < NO_SIZE_LIMIT ? `, up to ${formatBytes(retentionBytes)}` : ''),
    },
  ]
  const actions = (
    <>
      {can('GET /streams') && <Segmented<string> label="Scope" value={scope} onChange={setScope} options={SCOPES} />}
      {can('POST /tenants/{tenant}/streams') && (
        <Button variant="primary" icon="plus" onClick={() => setCreating(true)}>
          Create stream
        </Button>
      )}
    </>
  )
  return (
    <Page title="Streams" description="Stored histories of messages, to query and to replay." actions={actions}>
      <Card flush>
        <Loaded resource={list}>
          {({ streams, next }) => (
            <>
              <Table
                label="Streams"
                rows={streams}
                rowKey={(row) => `${row.tenant}/${row.name}`}
                columns={columns}
                empty={
                  <Empty icon="streams" title="No streams">
                    A stream records the messages that match its filters. Clients replay them by subscribing to{' '}
                    <span class="mono">$stream/NAME@-1h</span>.
                  </Empty>
                }
              />
              <Pager rows={streams} next={next} />
            </>
          )}
        </Loaded>
      </Card>
      {isCreating && (
        <CreateDialog onCreated={(name) => navigate(['streams', name])} onClose={() => setCreating(false)} />
      )}
    </Page>
  )
}
