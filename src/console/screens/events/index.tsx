import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { call, can, type Input, useLoad, useTenant } from '../../api/index.ts'
import { href, setQuery, useRoute } from '../../router.ts'
import {
  Button,
  Card,
  Checkbox,
  Empty,
  Loaded,
  Page,
  Pager,
  SearchField,
  Segmented,
  Select,
  SilentNodes,
  Table,
  Tabs,
} from '../../ui/index.ts'
import { AuditLog } from '../audit/index.tsx'
import { eventColumns } from './event-table.tsx'
import { NodeEvents } from './nodes.tsx'

type EventType = NonNullable<NonNullable<Input<'GET /events'>['query']>['type']>

const PAGE_SIZE = 50
const TYPES: Record<EventType, string> = {
  'client.connected': 'Connected',
  'client.disconnected': 'Disconnected',
  'client.refused': 'Connection refused',
  'client.authenticated-again': 'Re-authenticated',
  'client.slow': 'Slow consumer',
  'client.banned': 'Banned for flapping',
  'handshake.failed': 'Handshake failed',
  'login.tenant-missing': 'Login without its tenant',
  'http.refused': 'HTTP request refused',
  'session.stopped': 'Session ended',
  'subscribe.acknowledged': 'Subscribed',
  'unsubscribe.acknowledged': 'Unsubscribed',
  'subscribe.denied': 'Subscription denied',
  'unsubscribe.denied': 'Unsubscribe denied',
  'subscribe.failed': 'Subscription failed',
  'publish.denied': 'Publish denied',
  'publish.refused': 'Publish refused by a message rule',
  'publish.failed': 'Publish failed',
  'deliver.refused': 'Delivery rejected',
  'deliver.failed': 'Delivery failed',
  'message.dropped': 'Messages dropped',
  'will.published': 'Will published',
  'will.failed': 'Will failed',
  'retain.failed': 'Retain failed',
  'route.failed': 'Routing failed',
  'stream.missed': 'Stream messages missed',
  'tenant.quota': 'Quota exceeded',
  'settings.changed': 'Settings changed',
  'plugin.failed': 'Plugin failed',
  'node.changed': 'Node joined, failed or returned',
}

export function EventsScreen(): VNode {
  const tenant = useTenant()
  const { path, query } = useRoute()
  const mayWiden = can('GET /events')
  const tab = path[1] === 'audit' ? 'audit' : path[1] === 'nodes' && mayWiden ? 'nodes' : 'events'
  // By default, show the audit log for the whole cluster, because operations on nodes and ranges belong to no tenant.
  const scope = query.scope ?? (tab === 'audit' ? 'all' : 'tenant')
  const only = mayWiden && scope === 'all' ? null : tenant
  const scopes = mayWiden && tab !== 'nodes' && (
    <Segmented
      label="Scope"
      value={scope}
      options={[
        ['tenant', 'This tenant'],
        ['all', 'Whole cluster'],
      ]}
      onChange={(next) => setQuery({ scope: next, after: null })}
    />
  )
  return (
    <Page title="Events" description="What happened to clients and nodes, and who changed what." actions={scopes}>
      <Tabs
        label="Logs"
        current={tab}
        tabs={[
          { id: 'events', label: 'Recent events', href: href(['events']) },
          mayWiden && { id: 'nodes', label: 'Nodes', href: href(['events', 'nodes']) },
          can('GET /tenants/{tenant}/audit') && { id: 'audit', label: 'Audit log', href: href(['events', 'audit']) },
        ]}
      />
      {tab === 'audit' ? <AuditLog tenant={only} /> : tab === 'nodes' ? <NodeEvents /> : <RecentEvents tenant={only} />}
    </Page>
  )
}

function RecentEvents({ tenant }: { tenant: string | null }): VNode {
  const { search = '', type = '', problems, after } = useRoute().query
  const [isPaused, setPaused] = useState(false)
  const query = {
    limit: PAGE_SIZE,
    problems: problems === 'true',
    search,
    ...(type !== '' && { type: type as EventType }),
    ...(after !== undefined && { after }),
  }
  const page = useLoad(
    JSON.stringify([tenant, query]),
    (signal) =>
      tenant === null
        ? call('GET /events', { query }, signal)
        : call('GET /tenants/{tenant}/events', { params: { tenant }, query }, signal),
    { keep: true, ...(isPaused && { everyMs: null }) },
  )
  const filter = (changes: Record<string, string>) => setQuery({ ...changes, after: null })
  const empty =
    search !== '' || type !== '' || query.problems ? (
      <Empty
        title="No matching events"
        action={<Button onClick={() => filter({ search: '', type: '', problems: '' })}>Clear filters</Button>}
      />
    ) : (
      <Empty icon="events" title="No events yet">
        Events appear here when clients connect, subscribe, disconnect or are refused.
      </Empty>
    )
  return (
    <Card flush>
      <div class="toolbar">
        <SearchField
          label="Search events"
          placeholder="Client, user, address or topic"
          value={search}
          onChange={(text) => filter({ search: text })}
        />
        <Select
          label="Event type"
          hideLabel
          value={type}
          options={[['', 'All types'], ...Object.entries(TYPES)]}
          onChange={(next) => filter({ type: next })}
        />
        <Checkbox
          label="Problems only"
          value={query.problems}
          onChange={(on) => filter({ problems: on ? 'true' : '' })}
        />
        <span class="events-spacer" />
        <Button icon={isPaused ? 'play' : 'pause'} onClick={() => setPaused(!isPaused)}>
          {isPaused ? 'Resume' : 'Pause'}
        </Button>
      </div>
      <Loaded resource={page}>
        {({ events, next, silent }) => (
          <>
            <SilentNodes nodes={silent} />
            <Table
              label="Recent events"
              rows={events}
              rowKey={({ id }) => id}
              columns={eventColumns({ client: true, tenant: tenant === null })}
              empty={empty}
            />
            <Pager rows={events} next={next}>
              Nodes keep their latest events in memory. Connects and subscriptions are recorded only while events are
              being viewed.
            </Pager>
          </>
        )}
      </Loaded>
    </Card>
  )
}
