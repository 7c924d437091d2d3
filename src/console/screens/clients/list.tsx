import type { VNode } from 'preact'
import { can, type Input, usePoll, useTenant } from '../../api/index.ts'
import { formatCount, plural, UNKNOWN } from '../../format.ts'
import { href, setQuery, useRoute } from '../../router.ts'
import {
  Badge,
  Button,
  Card,
  type Column,
  Empty,
  Loaded,
  Notice,
  Pager,
  SearchField,
  Select,
  SilentNodes,
  Table,
  Text,
  Time,
  visible,
} from '../../ui/index.ts'
import { formatTraffic, LastSeen, type Rate, type Session, StateBadge, useRates } from './session.tsx'

type Query = NonNullable<Input<'GET /tenants/{tenant}/clients'>['query']>

const PAGE_SIZE = 50
const FILTERS = ['search', 'user', 'state', 'node', 'protocol', 'persistent'] as const
/**
 * The texts for each way of ranking clients: a phrase that describes the listed clients, and the title to show if the
 * list is empty.
 */
const RANKINGS: Readonly<Record<string, readonly [string, string]>> = {
  backlog: ['with the largest backlog', 'No client has a backlog'],
  rate: ['with the most traffic in one second', 'No client sent or received anything in the last second'],
  drops: ['with the most dropped messages', 'No client has dropped messages'],
}

/** Changes the filters, and returns to the first page. */
function refine(changes: Record<string, string | null>): void {
  setQuery({ ...changes, after: null })
}

export function SessionList(): VNode {
  const tenant = useTenant()
  const { query: given } = useRoute()
  const { sort = 'client', after } = given
  const filters = Object.fromEntries(FILTERS.flatMap((name) => (given[name] ? [[name, given[name]]] : [])))
  const query = { ...filters, sort, after, limit: PAGE_SIZE } as Query
  const page = usePoll('GET /tenants/{tenant}/clients', { params: { tenant }, query }, { keep: true })
  const rates = useRates(page.data)
  const ranking = Object.hasOwn(RANKINGS, sort) ? RANKINGS[sort] : undefined
  const isFiltered = Object.keys(filters).length > 0
  const clear = () => refine(Object.fromEntries([...FILTERS, 'sort'].map((name) => [name, null])))
  const emptyOf = (next: string | null) => {
    if (next !== null) return <Empty title="No match so far">Select Next to search the remaining sessions.</Empty>
    if (isFiltered || ranking !== undefined || after !== undefined) {
      const title = isFiltered || ranking === undefined ? 'No matching clients' : ranking[1]
      return <Empty title={title} action={<Button onClick={clear}>Show all clients</Button>} />
    }
    return (
      <Empty icon="clients" title="No clients yet">
        Connect an MQTT client to this tenant, for example with <code>flockmq sub -t '#'</code>.
      </Empty>
    )
  }
  return (
    <Card flush>
      <Filters />
      <Loaded resource={page}>
        {({ sessions, next, silent, complete, time }) => (
          <>
            <SilentNodes nodes={silent} />
            {!complete && (
              <Notice tone="warn" title="Partial ranking.">
                The scan reached its limit before the last stored session, so larger backlogs may be missing.
              </Notice>
            )}
            <Table
              label="Clients"
              rows={sessions}
              rowKey={({ client }) => client}
              columns={columnsOf(sort, rates)}
              sorted={{ by: sort, order: ranking === undefined ? 'ascending' : 'descending' }}
              onSort={(by) => refine({ sort: by === 'client' ? null : by })}
              empty={emptyOf(next)}
            />
            <Pager rows={sessions} next={next}>
              {sessions.length > 0 && (
                <>
                  {plural(sessions.length, 'client')} {ranking?.[0] ?? (next === null && !after ? '' : 'on this page')}
                  {' · '}updated <Time at={time} />
                </>
              )}
            </Pager>
          </>
        )}
      </Loaded>
    </Card>
  )
}

function Filters(): VNode {
  const { search = '', user, state = '', node = '', protocol = '', persistent = '', sort = '' } = useRoute().query
  const members = usePoll('GET /members', can('GET /members') ? {} : null, { everyMs: 30_000 })
  const names = members.data?.members.filter(({ state }) => state !== 'left').map(({ name }) => name) ?? []
  const nodes = [...new Set([...names, node])].filter((name) => name !== '').sort()
  return (
    <div class="toolbar clients-filters">
      <SearchField
        label="Search clients"
        placeholder="Client id, user or address"
        value={search}
        onChange={(text) => refine({ search: text })}
      />
      <Select
        label="State"
        hideLabel
        value={state}
        options={[
          ['', 'Any state'],
          ['online', 'Online'],
          ['offline', 'Offline'],
        ]}
        onChange={(next) => refine(next === 'offline' ? { state: next, node: null } : { state: next })}
      />
      {nodes.length > 0 && (
        <Select
          label="Node"
          hideLabel
          value={node}
          disabled={state === 'offline'}
          options={[['', 'Any node'], ...nodes]}
          onChange={(next) => refine({ node: next })}
        />
      )}
      <Select
        label="Session"
        hideLabel
        value={persistent}
        options={[
          ['', 'Any session'],
          ['true', 'Persistent'],
          ['false', 'Clean'],
        ]}
        onChange={(next) => refine({ persistent: next })}
      />
      <Select
        label="Protocol"
        hideLabel
        value={protocol}
        options={[
          ['', 'Any version'],
          ['5.0', 'MQTT 5.0'],
          ['3.1.1', 'MQTT 3.1.1'],
          ['3.1', 'MQTT 3.1'],
        ]}
        onChange={(next) => refine({ protocol: next })}
      />
      <Select
        label="Order"
        hideLabel
        value={sort}
        options={[
          ['', 'By client id'],
          ['backlog', 'Largest backlog'],
          ['rate', 'Highest rate'],
          ['drops', 'Most drops'],
        ]}
        onChange={(next) => refine({ sort: next })}
      />
      {user !== undefined && (
        <Button icon="close" onClick={() => refine({ user: null })}>
          User {visible(user.slice(0, 32))}
        </Button>
      )}
    </div>
  )
}

/**
 * Returns the columns of the client list. A narrow screen shows only one numeric column: the one that the list is
 * sorted by, or else the backlog.
 */
function columnsOf(sort: string, rates: ReadonlyMap<string, Rate>): Column<Session>[] {
  const count = (value: number | null) => <span class={value ? undefined : 'muted'}>{formatCount(value)}</span>
  return [
    {
      header: 'Client',
      sort: 'client',
      cell: ({ client }) => (
        <a href={href(['clients', client])}>
          <Text value={client} mono max={80} />
        </a>
      ),
    },
    { header: 'State', cell: StateBadge },
    { header: 'User', wide: true, cell: ({ user }) => <Text value={user || UNKNOWN} max={40} /> },
    { header: 'Address', wide: true, cell: ({ address }) => <Text value={address} /> },
    { header: 'Node', wide: true, cell: ({ node }) => <Text value={node ?? UNKNOWN} /> },
    {
      header: 'Session',
      wide: true,
      cell: ({ persistent, protocol }) => (
        <span class="nowrap">
          {persistent ? 'Persistent' : 'Clean'} <span class="muted">{protocol}</span>
        </span>
      ),
    },
    {
      header: 'Last seen',
      wide: true,
      cell: ({ connectedAt, disconnectedAt }) => (
        <LastSeen online={connectedAt !== null} since={connectedAt ?? disconnectedAt} />
      ),
    },
    {
      header: 'Backlog',
      kind: 'number',
      sort: 'backlog',
      wide: sort === 'rate' || sort === 'drops',
      cell: ({ queuedMessages }) => count(queuedMessages),
    },
    {
      header: 'Rate',
      kind: 'number',
      sort: 'rate',
      wide: sort !== 'rate',
      cell: ({ client, bytesPerSecond }) => {
        const rate = rates.get(client)
        const total = bytesPerSecond ?? (rate && rate.in + rate.out)
        return <span class={total ? 'nowrap' : 'nowrap muted'}>{formatTraffic(total)}</span>
      },
    },
    {
      header: 'Drops',
      kind: 'number',
      sort: 'drops',
      wide: sort !== 'drops',
      cell: ({ dropped }) => (dropped > 0 ? <Badge tone="warn">{formatCount(dropped)}</Badge> : count(0)),
    },
  ]
}
