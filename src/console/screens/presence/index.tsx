import type { VNode } from 'preact'
import { describeEvent } from '../../../events/describe.ts'
import { type Input, type Result, usePoll, useTenant } from '../../api/index.ts'
import { formatDateTime, formatDuration, plural, UNKNOWN } from '../../format.ts'
import { href, setQuery, useRoute } from '../../router.ts'
import { Card, type Column, Empty, Loaded, Loading, Pager, SearchField, Select, Table, Text } from '../../ui/index.ts'
import { type ClientKey, OnlineBadge } from '../clients/session.tsx'
import { describeScan, PresenceCounts, presenceSettingsOf, settingsHref } from './counts.tsx'

type Presence = Result<'GET /tenants/{tenant}/presence/{client}'>
type Query = NonNullable<Input<'GET /tenants/{tenant}/presence'>['query']>

const PAGE_SIZE = 50
const BY_ID = 'id'

/** The reasons that the events do not have, or explain in a message of their own. */
const REASONS: Readonly<Record<string, string>> = {
  kicked: 'An operator disconnected it',
  banned: 'It was banned',
  'not-authorized': 'It was not authorized',
  'auth-expired': 'Its credentials expired',
  'protocol-error': 'It violated the protocol',
  quota: 'It exceeded a quota',
  redirected: 'It was sent to another server',
  stopping: 'Its node stopped',
  'server-error': 'The broker failed to serve it',
  'node-lost': 'Its node was lost',
  'session-deleted': 'Its session was deleted',
  restored: 'It was online when the restored backup was created',
}

const ORDERS = [
  ['longest-offline', 'Longest first'],
  ['recently-offline', 'Most recent first'],
  [BY_ID, 'By client id'],
] as const

function columnsOf(state: string, nowMs: number): (Column<Presence> | false)[] {
  return [
    {
      header: 'Client',
      cell: ({ clientId }) => (
        <a href={href(['clients', clientId])}>
          <Text value={clientId} mono max={80} />
        </a>
      ),
    },
    { header: 'State', wide: state !== '', cell: ({ online }) => <OnlineBadge online={online} /> },
    {
      header: state === 'online' ? 'Online for' : 'Offline for',
      ...(state !== 'online' && { sort: 'time' }),
      cell: (row) =>
        row.online && state !== 'online' ? (
          <span class="muted">{UNKNOWN}</span>
        ) : (
          <>
            <Elapsed sinceMs={row.timeMs} nowMs={nowMs} />
            {!row.online && <small class="clients-reason">{reasonOf(row)}</small>}
          </>
        ),
    },
    state !== 'online' && { header: 'Reason', wide: true, cell: (row) => <Text value={reasonOf(row)} /> },
    { header: 'User', wide: true, cell: ({ user }) => <Text value={user || UNKNOWN} max={40} /> },
  ]
}

/** Shows the time since an event. Both times are the cluster's, so a wrong clock in the browser has no effect. */
export function Elapsed({ sinceMs, nowMs }: { sinceMs: number; nowMs: number }): VNode {
  return (
    <time class="nowrap" dateTime={new Date(sinceMs).toISOString()} title={`Since ${formatDateTime(sinceMs)}`}>
      {formatDuration(Math.max(1, Math.floor((nowMs - sinceMs) / 1000)) * 1000)}
    </time>
  )
}

/** Lists the presence states of the tenant. Unlike the sessions, they include the offline clients of clean sessions. */
export function PresenceList(): VNode {
  const tenant = useTenant()
  const settings = usePresenceSettings(tenant)
  if (settings === undefined) return <Loading />
  if (!settings.isOn) {
    return (
      <Card>
        <Empty icon="clients" title="Presence is off">
          Turn on the tenant setting <code>presence</code> to record when each client was last seen, even if it has no
          session.
        </Empty>
      </Card>
    )
  }
  const link = <a href={settingsHref(tenant, 'presenceClientIds')}>presenceClientIds</a>
  return (
    <>
      <PresenceCounts tenant={tenant} />
      <small>
        {settings.patterns.length === 0 ? (
          <>
            Do scripts and other one-off clients fill the list? Limit presence to your devices with the setting {link}.
          </>
        ) : (
          <>
            The setting {link} limits presence to <Text value={settings.patterns.join(', ')} mono max={200} />.
          </>
        )}
      </small>
      <States tenant={tenant} />
    </>
  )
}

function States({ tenant }: { tenant: string }): VNode {
  const { prefix = '', state = '', sort: chosen = 'longest-offline', after } = useRoute().query
  const sort = state === 'offline' && chosen !== BY_ID ? chosen : undefined
  const query = { prefix, state: state || undefined, sort, after, limit: PAGE_SIZE, now: true } as Query
  const page = usePoll('GET /tenants/{tenant}/presence', { params: { tenant }, query }, { keep: true })
  const emptyOf = (next: string | null) => {
    if (next !== null) return <Empty title="No match so far">Select Next to search the remaining clients.</Empty>
    if (state === 'offline' && !prefix && !after) return <Empty icon="clients" title="No client is offline" />
    return <Empty icon="clients" title={prefix || state || after ? 'No matching clients' : 'No clients seen yet'} />
  }
  const sortBy = (order: string) => setQuery({ state: 'offline', sort: order, after: null })
  return (
    <Card flush>
      <div class="toolbar clients-filters">
        <SearchField
          label="Start of the client id"
          value={prefix}
          onChange={(text) => setQuery({ prefix: text, after: null })}
        />
        <Select
          label="State"
          hideLabel
          value={state}
          options={[
            ['', 'Any state'],
            ['offline', 'Offline'],
            ['online', 'Online'],
          ]}
          onChange={(next) => setQuery({ state: next, sort: null, after: null })}
        />
        {state === 'offline' && <Select label="Order" hideLabel value={chosen} options={ORDERS} onChange={sortBy} />}
      </div>
      <Loaded resource={page}>
        {({ clients, next, scan, nowMs }) =>
          scan?.ageMs === null ? (
            <Empty title="Sorting the offline clients">{describeScan(scan)}</Empty>
          ) : (
            <>
              <Table
                label="Presence"
                rows={clients}
                rowKey={({ clientId }) => clientId}
                columns={columnsOf(state, nowMs!)}
                empty={emptyOf(next)}
                {...(sort && {
                  sorted: { by: 'time', order: sort === 'longest-offline' ? 'descending' : 'ascending' },
                })}
                onSort={() => sortBy(sort === 'longest-offline' ? 'recently-offline' : 'longest-offline')}
              />
              <Pager rows={clients} next={next}>
                {clients.length > 0 &&
                  `${plural(clients.length, 'client')}${next || after ? ' on this page' : ''}. ${scan ? describeScan(scan) : ''}`}
              </Pager>
            </>
          )
        }
      </Loaded>
    </Card>
  )
}

/** Returns when and why a client went offline, or null if it has no offline state. */
export function useLastSeen({ tenant, client }: ClientKey): { timeMs: number; nowMs: number; cause: string } | null {
  // An id sorts first among those that begin with it. The list is used because a missing state is no error there.
  const input = { params: { tenant }, query: { prefix: client, limit: 1, now: true } }
  const page = usePoll('GET /tenants/{tenant}/presence', usePresenceSettings(tenant)?.isOn ? input : null).data
  const state = page?.clients[0]
  if (state?.clientId !== client || state.online) return null
  return { timeMs: state.timeMs, nowMs: page!.nowMs!, cause: reasonOf(state) }
}

/** Returns undefined until the tenant's settings have loaded. */
function usePresenceSettings(tenant: string): ReturnType<typeof presenceSettingsOf> | undefined {
  const { data, error } = usePoll('GET /tenants/{tenant}/settings', { params: { tenant } }, { everyMs: 10_000 })
  // If the settings cannot be read, the request for the states shows what is wrong.
  if (data === undefined) return error === null ? undefined : { isOn: true, patterns: [] }
  return presenceSettingsOf(data)
}

function reasonOf({ reason }: Presence): string {
  return reason === undefined
    ? UNKNOWN
    : (REASONS[reason] ?? describeEvent({ type: 'client.disconnected', detail: { reason } })!)
}
