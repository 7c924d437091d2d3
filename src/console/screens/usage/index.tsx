import type { VNode } from 'preact'
import { useLayoutEffect, useState } from 'preact/hooks'
import { call, download, type Result, useLoad } from '../../api/index.ts'
import { formatBytes, formatCount, formatDuration } from '../../format.ts'
import { href, setQuery, useRoute } from '../../router.ts'
import {
  Badge,
  Button,
  Card,
  type Column,
  Empty,
  Loaded,
  Pager,
  Table,
  TenantPicker,
  Text,
  TextField,
  toast,
} from '../../ui/index.ts'

type Row = Result<'GET /usage'>['days'][number]

const PAGE_SIZE = 50
const POLL_MS = 10_000

const TENANT_COLUMN: Column<Row> = {
  header: 'Tenant',
  cell: ({ tenant, deletedAtMs }) =>
    deletedAtMs === null ? (
      <a href={href(['tenants', tenant])}>
        <Text value={tenant} />
      </a>
    ) : (
      <>
        <Text value={tenant} /> <Badge>Deleted {dayOf(deletedAtMs)}</Badge>
      </>
    ),
}
const COLUMNS: Column<Row>[] = [
  { header: 'Day', cell: (row) => <span class="nowrap">{row.day}</span> },
  { header: 'Messages in', kind: 'number', cell: (row) => formatCount(row.messagesIn) },
  { header: 'Bytes in', kind: 'number', cell: (row) => formatBytes(row.bytesIn) },
  { header: 'Messages out', kind: 'number', cell: (row) => formatCount(row.messagesOut) },
  { header: 'Bytes out', kind: 'number', cell: (row) => formatBytes(row.bytesOut) },
  {
    header: 'Connected time',
    kind: 'number',
    cell: ({ connectedSeconds }) => (connectedSeconds === 0 ? '0 s' : formatDuration(connectedSeconds * 1000)),
  },
  { header: 'Stored', kind: 'number', cell: (row) => formatBytes(row.storedBytes) },
]

function dayOf(ms: number): string {
  return new Date(ms).toISOString().slice(0, 10)
}

/** Selects the UTC month that is `offset` months from the current one. */
function selectMonth(offset: number): void {
  const now = new Date()
  const [year, month] = [now.getUTCFullYear(), now.getUTCMonth() + offset]
  setQuery({ from: dayOf(Date.UTC(year, month, 1)), to: dayOf(Date.UTC(year, month + 1, 0)), after: null })
}

/** Shows the stored usage of a tenant, or of all current and deleted tenants if `tenant` is null. */
export function DailyUsage({ tenant }: { tenant: string | null }): VNode {
  const { from, to, of, after } = useRoute().query
  const problem = from && to && from > to ? 'The first day is after the last.' : null
  const query = { from, to, after, limit: PAGE_SIZE }
  const page = useLoad(
    problem === null ? JSON.stringify([tenant, of, query]) : null,
    (signal) =>
      tenant === null
        ? call('GET /usage', { query: { ...query, tenant: of } }, signal)
        : call('GET /tenants/{tenant}/usage', { params: { tenant }, query }, signal),
    { everyMs: POLL_MS, keep: true },
  )
  // The node chooses the days that the URL does not name.
  const span = { from: from ?? page.data?.from, to: to ?? page.data?.to }
  const save = async () => {
    const { filename } = await (tenant === null
      ? download('GET /usage.csv', { query: { from, to, tenant: of } })
      : download('GET /tenants/{tenant}/usage.csv', { params: { tenant }, query: { from, to } }))
    toast(`Saved ${filename}`)
  }
  const dayField = (name: 'from' | 'to', label: string) => (
    <DayField
      label={label}
      day={span[name] ?? ''}
      onChange={(day) => setQuery({ ...span, [name]: day, after: null })}
    />
  )
  return (
    <Card flush>
      <div class="toolbar tenants-days">
        {tenant === null && (
          <TenantPicker
            label="Usage of"
            withAll
            value={of ?? ''}
            onChange={(name) => setQuery({ of: name, after: null })}
          />
        )}
        {dayField('from', 'First day')}
        {dayField('to', 'Last day')}
        <Button onClick={() => selectMonth(0)}>This month</Button>
        <Button onClick={() => selectMonth(-1)}>Last month</Button>
        <Button icon="download" disabled={problem !== null} onClick={save}>
          Download CSV
        </Button>
      </div>
      {problem !== null ? (
        <Empty icon="warn" title={problem} />
      ) : (
        <Loaded resource={page}>
          {({ days, next }) => (
            <>
              <Table
                label="Usage by day"
                rows={days}
                rowKey={(_, index) => index}
                columns={[tenant === null && TENANT_COLUMN, ...COLUMNS]}
                empty={
                  <Empty title={next === null ? 'No usage on these days' : 'No usage on this page'}>
                    New traffic appears within a minute.
                  </Empty>
                }
              />
              <Pager rows={days} next={next}>
                Days are in UTC. The CSV has all pages, with exact numbers.
              </Pager>
            </>
          )}
        </Loaded>
      )}
    </Card>
  )
}

/** Reports only complete dates. While one is being typed, the browser's value is empty or has a year such as 0020. */
function DayField({ label, day, onChange }: { label: string; day: string; onChange(day: string): void }): VNode {
  const [draft, setDraft] = useState(day)
  useLayoutEffect(() => setDraft(day), [day])
  const type = (text: string) => {
    setDraft(text)
    if (/^[1-9]\d{3}-/.test(text)) onChange(text)
  }
  return <TextField label={label} type="date" value={draft} onChange={type} />
}
