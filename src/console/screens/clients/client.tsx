import type { VNode } from 'preact'
import { describeEvent } from '../../../events/describe.ts'
import { can, usePoll, useTenant } from '../../api/index.ts'
import { formatBytes, formatCount, formatDuration, plural, UNKNOWN } from '../../format.ts'
import { href, useRoute } from '../../router.ts'
import {
  Card,
  Details,
  Empty,
  Loaded,
  Notice,
  Page,
  Pager,
  SilentNodes,
  Stat,
  Table,
  Tabs,
  Text,
  Time,
} from '../../ui/index.ts'
import { BanNotices } from '../bans/ban.tsx'
import { Trace } from '../diagnostics/trace.tsx'
import { eventColumns } from '../events/event-table.tsx'
import { Elapsed, useLastSeen } from '../presence/index.tsx'
import { QueuedMessages } from '../queues/messages.tsx'
import { ClientActions } from './actions.tsx'
import { type ClientKey, formatTraffic, type Rate, type Session, StateBadge, useRates } from './session.tsx'
import { Subscriptions } from './subscriptions.tsx'
import { Will } from './will.tsx'

const NEVER_EXPIRES = 0xffff_ffff
const SAME_DISCONNECT_MS = 2000

/**
 * The console page for one client. It also works for a client without a session, because the events and trace help to
 * find out why that client cannot connect.
 */
export function ClientPage({ client }: { client: string }): VNode {
  const tenant = useTenant()
  const of = { tenant, client }
  const found = usePoll('GET /tenants/{tenant}/clients', { params: { tenant }, query: { client } })
  const rate = useRates(found.data).get(client)
  const session = found.data?.sessions[0]
  const tab = useRoute().path[2] ?? (session === undefined ? 'events' : 'subscriptions')
  const link = (id: string, label: string) => ({ id, label, href: href(['clients', client, id]) })
  return (
    <Page
      back={{ href: href(['clients']), label: 'Clients' }}
      title={<Text value={client} />}
      actions={found.data && <ClientActions of={of} session={session} />}
    >
      <Loaded resource={found}>
        {({ silent }) => (
          <>
            <SilentNodes nodes={silent} />
            {session?.state !== 'online' && <BanNotices {...of} user={session?.user} address={session?.address} />}
            {session?.state !== 'online' && <Absence of={of} hasSession={session !== undefined} />}
            {session?.backpressure && <Backpressure {...session.backpressure} />}
            {session && <Summary session={session} rate={rate} />}
            <Tabs
              label="Client"
              current={tab}
              tabs={[
                session !== undefined && link('subscriptions', 'Subscriptions'),
                session !== undefined && link('queue', 'Queue'),
                session !== undefined && link('will', 'Will'),
                link('events', 'Events'),
                can('POST /tenants/{tenant}/traces') && link('trace', 'Trace'),
              ]}
            />
            {tab === 'trace' ? (
              <Trace of={of} />
            ) : session !== undefined && tab === 'subscriptions' ? (
              <Subscriptions of={of} />
            ) : session !== undefined && tab === 'queue' ? (
              <Queue of={of} session={session} />
            ) : session !== undefined && tab === 'will' ? (
              <Will of={of} />
            ) : (
              <ClientEvents of={of} />
            )}
          </>
        )}
      </Loaded>
    </Page>
  )
}

/** Shows why a client is not connected, based on its presence and its latest disconnect or refusal among the recent events. */
function Absence({ of: { tenant, client }, hasSession }: { of: ClientKey; hasSession: boolean }): VNode {
  const recent = usePoll('GET /tenants/{tenant}/events', { params: { tenant }, query: { client, limit: 20 } })
  const last = recent.data?.events.find(({ type }) => type === 'client.disconnected' || type === 'client.refused')
  const lastSeen = useLastSeen({ tenant, client })
  // The event of the same disconnect has the more exact cause. A lost node leaves no event, so `last` may be an older one.
  const isSame =
    last?.type === 'client.disconnected' &&
    Math.abs(new Date(last.time).getTime() - (lastSeen?.timeMs ?? 0)) < SAME_DISCONNECT_MS
  const detail = isSame ? describeEvent(last) : null
  return (
    <Notice
      tone={last?.problem ? 'warn' : 'info'}
      title={hasSession ? 'Offline.' : 'Not connected, and no session is stored.'}
    >
      {lastSeen && (
        <>
          Last seen <Elapsed sinceMs={lastSeen.timeMs} nowMs={lastSeen.nowMs} /> ago:{' '}
          <Text value={detail ?? lastSeen.cause} max={500} />.{' '}
        </>
      )}
      {last && (lastSeen === null || last.type === 'client.refused') && (
        <>
          {last.type === 'client.refused' ? 'Refused' : 'Disconnected'} <Time at={last.time} />:{' '}
          <Text value={describeEvent(last) ?? UNKNOWN} max={500} />.
        </>
      )}
      {!hasSession && can('GET /events') && <MissingTenant client={client} />}
    </Notice>
  )
}

/** A login without its tenant is no tenant's event, so only the cluster's operators see it. */
function MissingTenant({ client }: Pick<ClientKey, 'client'>): VNode | null {
  const found = usePoll('GET /events', { query: { client, type: 'login.tenant-missing', limit: 1 } })
  const last = found.data?.events[0]
  if (last === undefined) return null
  return (
    <>
      {' '}
      Its user name lacked the tenant <Time at={last.time} />: it must log in as{' '}
      <Text value={String(last.detail.login)} mono />.
    </>
  )
}

function Backpressure({ reason, description, queue }: NonNullable<Session['backpressure']>): VNode {
  return (
    <Notice tone="warn" title={`Publishes are held by backpressure (${reason}).`}>
      {description} {queue !== null && <Text value={`Queue: ${queue}`} max={500} />}
    </Notice>
  )
}

function Summary({ session, rate }: { session: Session; rate: Rate | undefined }): VNode {
  const { user, address, node, protocol, persistent, keepAliveSeconds, expirySeconds, connectedAt, disconnectedAt } =
    session
  const total = (bytes: number | null, messages: number | null) => {
    if (bytes === null) return 'Not connected'
    return `${messages === null ? '' : `${plural(messages, 'message')}, `}${formatBytes(bytes)} in total`
  }
  const expiry =
    expirySeconds === NEVER_EXPIRES ? (
      'Never'
    ) : disconnectedAt !== null ? (
      <Time at={session.expiresAt ?? Date.parse(disconnectedAt) + expirySeconds * 1000} />
    ) : expirySeconds === 0 ? (
      'On disconnect'
    ) : (
      `After ${formatDuration(expirySeconds * 1000)} offline`
    )
  return (
    <>
      <div class="stats">
        <Stat
          label="Backlog"
          value={formatCount(session.queuedMessages)}
          hint={`${formatBytes(session.queuedBytes)}, ${formatCount(session.inFlight)} in flight`}
        />
        <Stat
          label="Received from it"
          value={formatTraffic(rate?.in)}
          hint={total(session.bytesIn, session.messagesIn)}
        />
        <Stat label="Sent to it" value={formatTraffic(rate?.out)} hint={total(session.bytesOut, session.messagesOut)} />
        <Stat
          label="Dropped"
          value={formatCount(session.dropped)}
          tone={session.dropped > 0 ? 'warn' : undefined}
          hint="Queue full, client too slow or message too large"
        />
      </div>
      <Card title="Connection">
        <Details
          items={[
            ['State', <StateBadge key="state" {...session} />],
            [
              disconnectedAt === null ? 'Connected' : 'Last seen',
              <Time key="since" at={connectedAt ?? disconnectedAt} />,
            ],
            node !== null && ['Node', <Text key="node" value={node} />],
            [
              'User',
              user === '' ? (
                'Anonymous'
              ) : (
                <a key="user" href={href(['clients'], { user })} title="Show this user’s clients">
                  <Text value={user} />
                </a>
              ),
            ],
            ['Address', <Text key="address" value={address} />],
            ['Protocol', `MQTT ${protocol}`],
            keepAliveSeconds !== null && ['Keep-alive', keepAliveSeconds === 0 ? 'None' : `${keepAliveSeconds} s`],
            ['Session', persistent ? 'Persistent' : 'Clean'],
            ['Expires', expiry],
            ['Subscriptions', formatCount(session.subscriptions)],
          ]}
        />
      </Card>
      {session.certificate && <Certificate {...session.certificate} />}
    </>
  )
}

function Certificate({
  subject,
  altNames,
  issuer,
  serial,
  expiresAt,
  fingerprint,
}: NonNullable<Session['certificate']>): VNode {
  return (
    <Card title="Certificate">
      <Details
        items={[
          ['Subject', <Text key="subject" value={subject} />],
          altNames.length > 0 && ['Names', <Text key="names" value={altNames.join(', ')} max={500} />],
          issuer !== '' && ['Issuer', <Text key="issuer" value={issuer} />],
          serial !== '' && ['Serial', <Text key="serial" value={serial} />],
          expiresAt !== null && ['Expires', <Time key="expires" at={expiresAt} />],
          fingerprint !== '' && ['SHA-256', <Text key="fingerprint" value={fingerprint} />],
        ]}
      />
    </Card>
  )
}

function ClientEvents({ of: { tenant, client } }: { of: ClientKey }): VNode {
  const { after } = useRoute().query
  const query = { client, limit: 25, ...(after !== undefined && { after }) }
  const page = usePoll('GET /tenants/{tenant}/events', { params: { tenant }, query }, { keep: true })
  const empty = (
    <Empty icon="events" title="No recent events">
      Disconnects, refusals and errors are always recorded. Connects and subscriptions are recorded from now on.
    </Empty>
  )
  return (
    <Card flush>
      <Loaded resource={page}>
        {({ events, next }) => (
          <>
            <Table
              label="Recent events"
              rows={events}
              rowKey={({ id }) => id}
              columns={eventColumns({ client: false, tenant: false })}
              empty={empty}
            />
            <Pager rows={events} next={next} />
          </>
        )}
      </Loaded>
    </Card>
  )
}

function Queue({ of, session }: { of: ClientKey; session: Session }): VNode {
  if (!session.persistent) {
    return (
      <Card flush>
        <Empty icon="backup" title="A clean session has no stored queue">
          {formatCount(session.queuedMessages)} messages wait in its node’s memory. Start a trace to see what it
          receives.
        </Empty>
      </Card>
    )
  }
  const params = { tenant: of.tenant, queue: of.client }
  return (
    <>
      <p>
        <a href={href(['queues', of.client], { kind: 'session' })}>Open the queue’s page</a> to see its limits and
        rates, or to purge it.
      </p>
      <QueuedMessages of={{ params, query: { kind: 'session' } }} total={session.queuedMessages} />
    </>
  )
}
