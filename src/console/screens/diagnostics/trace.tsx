import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { call, type Result, refreshAll, usePoll, useStream } from '../../api/index.ts'
import { plural } from '../../format.ts'
import {
  Badge,
  Button,
  Card,
  type Column,
  Empty,
  Loaded,
  Loading,
  Notice,
  SilentNodes,
  Table,
  Text,
  Time,
} from '../../ui/index.ts'
import type { ClientKey } from '../clients/session.tsx'
import { EventDetails, EventTime } from '../events/event-table.tsx'

type Stream = Result<'GET /tenants/{tenant}/traces/{id}/events'>
type Row = NonNullable<Stream['event']> & { index: number }

const TRACE_SECONDS = 300
const ROWS_MAX = 200

const COLUMNS: Column<Row>[] = [
  { header: 'Time', cell: ({ time }) => <EventTime at={time} /> },
  {
    header: 'Event',
    cell: ({ type, detail }) => (
      <>
        <Badge
          tone={
            /denied|failed|refused|dropped|slow|banned|lost/.test(type) && detail.reason !== 'offline'
              ? 'warn'
              : 'neutral'
          }
        >
          {type}
        </Badge>
        <div class="events-narrow">
          <EventDetails type={type} detail={detail} />
        </div>
      </>
    ),
  },
  { header: 'Details', wide: true, cell: ({ type, detail }) => <EventDetails type={type} detail={detail} /> },
  { header: 'Node', wide: true, cell: ({ node }) => <Text value={node} /> },
]

/**
 * Shows the latest diagnostic trace of a client, for as long as the nodes keep it. The trace may have been started
 * elsewhere, or before the page was reloaded.
 */
export function Trace({ of: { tenant, client } }: { of: ClientKey }): VNode {
  const traces = usePoll('GET /tenants/{tenant}/traces', { params: { tenant } })
  const latest = traces.data?.traces.findLast(
    (each) => each.client === client && each.topic === null && each.address === null,
  )
  const running = latest?.recording ? latest : undefined
  // Remember the id of the last trace, so that its events stay on the page after the nodes have discarded them.
  const [shown, setShown] = useState<string | null>(null)
  if (latest !== undefined && latest.id !== shown) setShown(latest.id)
  const start = async () => {
    await call('POST /tenants/{tenant}/traces', { params: { tenant }, body: { client, seconds: TRACE_SECONDS } })
    // A node keeps only a few traces. The previous one expires by itself if this fails.
    if (latest)
      await call('DELETE /tenants/{tenant}/traces/{id}', { params: { tenant, id: latest.id } }).catch(() => {})
    refreshAll()
  }
  const stop = async () => {
    await call('POST /tenants/{tenant}/traces/{id}/stop', { params: { tenant, id: running!.id } })
    refreshAll()
  }
  const description = running ? (
    <>
      Recording. It ends <Time at={running.until} />.
    </>
  ) : latest ? (
    <>
      It ended <Time at={latest.until} />. The nodes keep its events for five minutes.
    </>
  ) : (
    'Shows every publish, delivery, acknowledgement and drop of this client, on any node.'
  )
  const action = running ? (
    <Button key="stop" icon="close" onClick={stop}>
      Stop trace
    </Button>
  ) : (
    <Button key="start" variant="primary" icon="play" onClick={start}>
      Start trace
    </Button>
  )
  return (
    <Card flush title="Live trace" description={description} actions={traces.data && action}>
      <Loaded resource={traces}>
        {() =>
          shown === null ? (
            <Empty icon="overview" title="No trace is running">
              A trace runs for five minutes and records no payloads. Nodes do extra work per message while it runs.
            </Empty>
          ) : (
            <TraceEvents key={shown} tenant={tenant} id={shown} isRunning={running !== undefined} />
          )
        }
      </Loaded>
    </Card>
  )
}

function TraceEvents({ tenant, id, isRunning }: { tenant: string; id: string; isRunning: boolean }): VNode {
  const [log, setLog] = useState({ rows: [] as Row[], total: 0, lost: 0, silent: [] as readonly { node: string }[] })
  const [frozen, setFrozen] = useState<Row[] | null>(null)
  const { state } = useStream(
    'GET /tenants/{tenant}/traces/{id}/events',
    { params: { tenant, id } },
    (events) =>
      setLog((before) => {
        let { total, lost, silent } = before
        const added: Row[] = []
        for (const each of events) {
          if (each.event === 'event') added.push({ ...each.data, index: total++ })
          else if (each.event === 'silent') silent = each.data.nodes
          else lost += each.data.count
        }
        return { rows: [...added.reverse(), ...before.rows].slice(0, ROWS_MAX), total, lost, silent }
      }),
    { finite: true },
  )
  // Clear the displayed trace events on a reconnect, because the new stream starts again with the oldest event.
  if (state === 'reconnecting' && log.total > 0) setLog({ rows: [], total: 0, lost: 0, silent: [] })
  const empty = isRunning ? (
    <Empty icon="overview" title="Waiting for events">
      They appear as soon as the client connects, publishes or receives a message.
    </Empty>
  ) : state !== 'ended' ? (
    <Loading />
  ) : (
    <Empty title="The trace ended without events">Start another one while the client is active.</Empty>
  )
  return (
    <>
      <SilentNodes nodes={log.silent} />
      {state === 'reconnecting' && <Notice tone="warn">The stream was interrupted. Reconnecting…</Notice>}
      {log.total > 0 && (
        <div class="toolbar">
          <span class="muted events-spacer">
            {plural(log.total, 'event')}, newest first{log.total > ROWS_MAX && `. Showing ${ROWS_MAX}`}
            {log.lost > 0 && `. Skipped ${plural(log.lost, 'event')} that came too fast`}
          </span>
          <Button small icon={frozen ? 'play' : 'pause'} onClick={() => setFrozen(frozen ? null : log.rows)}>
            {frozen ? 'Resume' : 'Pause'}
          </Button>
        </div>
      )}
      <Table label="Trace" rows={frozen ?? log.rows} rowKey={({ index }) => index} columns={COLUMNS} empty={empty} />
    </>
  )
}
