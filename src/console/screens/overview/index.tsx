import type { VNode } from 'preact'
import { caller, usePoll } from '../../api/index.ts'
import { formatBytes, formatCount, formatDuration, formatRate, plural } from '../../format.ts'
import { href, useQueryParam } from '../../router.ts'
import { Chart } from '../../ui/chart.tsx'
import { Card, Loaded, Page, Segmented, SilentNodes, Stat, TenantPicker, Text } from '../../ui/index.ts'
import { HealthBanner, type Overview } from '../cluster/health.tsx'
import { ConnectorProblems, useConnectors } from '../connectors/problems.tsx'
import { LargestQueues, QueueProblems, useQueueProblems } from '../queues/problems.tsx'
import { SpaceNotice } from '../queues/space.tsx'
import { Fleets, largestFirst } from './fleets.tsx'
import { type History, HOUR_SECONDS, lastSeconds, useHistory } from './history.ts'

const SPANS: Readonly<Record<string, number>> = { '5m': 300, '15m': 900, '1h': HOUR_SECONDS }
/**
 * A node is listed as having started late only if it misses more than this many seconds of the period shown in the
 * charts.
 */
const START_SECONDS = 60
/** Presence is shown for the largest among this many tenants, which are the first by name. */
const TENANTS_MAX = 200
const SPAN_OPTIONS = [
  ['5m', '5 min'],
  ['15m', '15 min'],
  ['1h', '1 hour'],
] as const

/** The cluster's health and traffic. A token that is restricted to a tenant sees only that tenant's clients and traffic. */
export function OverviewScreen(): VNode {
  const ownTenant = caller.value?.tenant ?? null
  const [chosen, setChosen] = useQueryParam('of')
  const [span, setSpan] = useQueryParam('span', '1h')
  const tenant = ownTenant ?? (chosen || null)
  const overview = usePoll('GET /overview', ownTenant === null ? {} : null, { everyMs: 2000 })
  const tenants = usePoll('GET /tenants', tenant === null ? { query: { limit: TENANTS_MAX } } : null, {
    everyMs: 30_000,
  })
  const history = useHistory(tenant)
  const queues = useQueueProblems(tenant)
  const connectors = useConnectors(tenant)
  const fleets = tenant === null ? tenants.data && largestFirst(tenants.data) : [tenant]
  const actions = (
    <>
      {ownTenant === null && <TenantPicker label="Traffic of" withAll value={chosen} onChange={setChosen} />}
      <Segmented label="Time span" value={span} onChange={setSpan} options={SPAN_OPTIONS} />
    </>
  )
  const description = (
    <>
      {ownTenant === null ? 'Health and traffic of the cluster ' : 'Traffic of the tenant '}
      <Text value={ownTenant ?? overview.data?.name ?? ''} />
    </>
  )
  return (
    <Page title="Overview" description={description} actions={actions}>
      {ownTenant === null && (
        <Loaded resource={overview}>
          {(data) => <HealthBanner overview={data} isStale={overview.error !== null} withNodes />}
        </Loaded>
      )}
      <QueueProblems data={queues} withTenant={tenant === null} />
      <ConnectorProblems connectors={connectors} withTenant={tenant === null} />
      {fleets && <Fleets key={tenant} tenants={fleets} />}
      <Loaded resource={overview.error !== null && history.data ? { ...history, error: null } : history}>
        {(data) => <Traffic history={lastSeconds(data, SPANS[span] ?? HOUR_SECONDS)} tenant={tenant} />}
      </Loaded>
      <SpaceNotice tenant={tenant} />
      <LargestQueues data={queues} connectors={connectors} withTenant={tenant === null} />
      {overview.data && history.data && (
        <LateStarts overview={overview.data} history={lastSeconds(history.data, SPANS[span] ?? HOUR_SECONDS)} />
      )}
    </Page>
  )
}

/**
 * Lists the nodes that started during the period shown in the charts. A node loses its traffic history when it
 * restarts, so the charts may lack its earlier traffic.
 */
function LateStarts({ overview, history: { times } }: { overview: Overview; history: History }): VNode | null {
  const seconds = ((times.at(-1) ?? 0) - (times[0] ?? 0)) / 1000
  const late = overview.nodes.filter(({ vitals }) => vitals !== null && vitals.uptimeSeconds < seconds - START_SECONDS)
  if (late.length === 0) return null
  const starts = late.map(({ name, vitals }) => `${name} started ${formatDuration(vitals!.uptimeSeconds * 1000)} ago`)
  return (
    <small>
      <Text value={starts.join(', ')} />. The charts may lack a node’s share from before its start.
    </small>
  )
}

function Traffic({ history, tenant }: { history: History; tenant: string | null }): VNode {
  const { times, intervalSeconds } = history
  // MQTT does not queue QoS 0 messages for offline sessions, so they are no fault and are counted separately.
  const drops = history.drops.filter(({ reason }) => reason !== 'offline')
  const sumOf = (series: History['drops']) =>
    series.flatMap(({ rates }) => rates).reduce((sum, rate) => sum + rate * intervalSeconds, 0)
  const notQueued = sumOf(history.drops.filter(({ reason }) => reason === 'offline'))
  const now = (column: readonly (number | null)[]) => column.at(-1)
  const dropRate = times.length === 0 ? null : drops.reduce((sum, { rates }) => sum + rates.at(-1)!, 0)
  const waiting = tenant === null ? 'The first sample arrives within 5 seconds' : 'No traffic yet. Connect a client.'
  const orWaiting = (text: string) => (times.length === 0 ? waiting : text)
  const shared = { times, group: 'overview', empty: waiting }
  const link = (screen: string, text: string) => <a href={href([screen], tenant === null ? {} : { tenant })}>{text}</a>
  return (
    <>
      <SilentNodes nodes={history.silent} />
      <div class="stats">
        <Stat
          label="Connections"
          value={formatCount(now(history.connections))}
          hint={`${formatCount(now(history.sessions))} persistent sessions`}
        />
        <Stat
          label="Messages in"
          value={formatRate(now(history.received))}
          hint={`${formatCount(now(history.retained))} retained`}
        />
        <Stat
          label="Messages out"
          value={formatRate(now(history.sent))}
          hint={formatByteRate(now(history.bytesSent))}
        />
        <Stat
          label="Latency, p99"
          value={formatDuration(now(history.latencyP99))}
          hint={`median ${formatDuration(now(history.latencyP50))}`}
        />
        <Stat
          label="Backlog"
          value={formatCount(now(history.queuedMessages))}
          hint={`${formatBytes(now(history.queuedBytes))} queued`}
        />
        <Stat
          label="Dropped"
          value={formatRate(dropRate)}
          tone={dropRate ? 'warn' : 'neutral'}
          hint={`${formatCount(sumOf(drops))} in this span`}
        />
      </div>
      <div class="overview-charts">
        <Card title="Messages">
          <Chart
            {...shared}
            label="Messages per second"
            format={formatRate}
            series={[
              { label: 'In', values: history.received },
              { label: 'Out', values: history.sent },
            ]}
          />
        </Card>
        <Card title="Connections" actions={link('clients', 'Clients')}>
          <Chart
            {...shared}
            label="Connected clients and persistent sessions"
            format={formatCount}
            series={[
              { label: 'Connected', values: history.connections },
              { label: 'Persistent sessions', values: history.sessions },
            ]}
          />
        </Card>
        <Card title="Acknowledgement latency">
          <Chart
            {...shared}
            label="Time from a publish to its acknowledgement"
            format={formatDuration}
            empty={orWaiting('No QoS 1 or 2 publishes in this span')}
            series={[
              { label: 'Median', values: history.latencyP50 },
              { label: 'p99', values: history.latencyP99 },
            ]}
          />
        </Card>
        <Card title="Backlog">
          <Chart
            {...shared}
            label="Messages in session queues"
            format={formatCount}
            series={[{ label: 'Queued messages', values: history.queuedMessages }]}
          />
        </Card>
        <Card title="Drops by reason" actions={link('events', 'Events')}>
          <Chart
            {...shared}
            label="Dropped messages per second"
            format={formatRate}
            empty={orWaiting('No message was dropped in this span')}
            series={drops.map(({ reason, rates }) => ({ label: reason, values: rates }))}
          />
          {notQueued > 0 && (
            <small>
              Not counted: {plural(Math.round(notQueued), 'QoS 0 message')} for offline sessions, which MQTT does not
              queue.
            </small>
          )}
        </Card>
        <Card title="Network">
          <Chart
            {...shared}
            label="Bytes per second from and to clients"
            format={formatByteRate}
            series={[
              { label: 'In', values: history.bytesReceived },
              { label: 'Out', values: history.bytesSent },
            ]}
          />
        </Card>
      </div>
    </>
  )
}

function formatByteRate(bytes: number | null | undefined): string {
  return typeof bytes === 'number' ? `${formatBytes(bytes)}/s` : formatBytes(bytes)
}
