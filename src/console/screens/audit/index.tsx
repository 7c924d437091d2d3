import type { VNode } from 'preact'
import { call, type Result, useLoad } from '../../api/index.ts'
import { UNKNOWN } from '../../format.ts'
import { useRoute } from '../../router.ts'
import { Badge, Card, type Column, Empty, Loaded, Pager, Table, Text } from '../../ui/index.ts'
import { EventTime, Fields } from '../events/event-table.tsx'

type Entry = Result<'GET /audit'>['entries'][number]

const PAGE_SIZE = 50
const OUTCOMES = { ok: ['ok', 'Done'], refused: ['warn', 'Refused'], failed: ['bad', 'Failed'] } as const

function Outcome({ outcome, error }: Entry): VNode {
  const [tone, label] = OUTCOMES[outcome]
  return (
    <>
      <Badge tone={tone}>{label}</Badge>
      {error !== null && <div class="muted events-fields">{error}</div>}
    </>
  )
}

function Caller({ caller, address, protocol }: Entry): VNode {
  return (
    <>
      {caller === null ? <span class="muted">Not authenticated</span> : <Text value={caller} />}
      <div class="muted events-fields">
        <Text value={protocol === 'grpc' ? `${address}, gRPC` : address} />
      </div>
    </>
  )
}

const COLUMNS: Column<Entry>[] = [
  { header: 'Time', cell: ({ timeMs }) => <EventTime at={timeMs} /> },
  { header: 'Caller', wide: true, cell: Caller },
  {
    header: 'Operation',
    cell: (entry) => (
      <>
        <Text value={entry.operation} mono />
        <Fields of={entry.target} />
        <div class="events-narrow">
          <Outcome {...entry} /> <Caller {...entry} />
        </div>
      </>
    ),
  },
  { header: 'Tenant', wide: true, cell: ({ tenant }) => <Text value={tenant ?? UNKNOWN} /> },
  { header: 'Outcome', wide: true, cell: Outcome },
  { header: 'Node', wide: true, cell: ({ node }) => <Text value={node} /> },
]

/** Shows the audit log of a tenant, or of the whole cluster if `tenant` is null. */
export function AuditLog({ tenant }: { tenant: string | null }): VNode {
  const { after } = useRoute().query
  const query = { limit: PAGE_SIZE, ...(after !== undefined && { after }) }
  const page = useLoad(
    JSON.stringify([tenant, query]),
    (signal) =>
      tenant === null
        ? call('GET /audit', { query }, signal)
        : call('GET /tenants/{tenant}/audit', { params: { tenant }, query }, signal),
    { keep: true },
  )
  const empty = (
    <Empty icon="events" title="No changes yet">
      Every change that is made through the API, the command line or this console appears here.
    </Empty>
  )
  return (
    <Card flush>
      <Loaded resource={page}>
        {({ entries, next }) => (
          <>
            <Table label="Audit log" rows={entries} rowKey={(_, index) => index} columns={COLUMNS} empty={empty} />
            <Pager rows={entries} next={next} />
          </>
        )}
      </Loaded>
    </Card>
  )
}
