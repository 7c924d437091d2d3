import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { call, can, usePoll, useTenant } from '../../api/index.ts'
import { formatBytes, formatCount, formatDuration, plural, UNKNOWN } from '../../format.ts'
import { href, navigate } from '../../router.ts'
import {
  Button,
  Card,
  type Column,
  CopyButton,
  confirmAction,
  Details,
  Icon,
  Loaded,
  Notice,
  Page,
  SilentNodes,
  Stat,
  Table,
  Text,
  Time,
  toast,
} from '../../ui/index.ts'
import { DeadLetters } from '../dead-letters/dead-letters.tsx'
import { type Connector, isFailing, PauseButton, State } from './status.tsx'
import { type Tested, TestResult } from './test-result.tsx'

type Rule = Readonly<Record<string, string | number | boolean | null | undefined>>

const PARTITION_COLUMNS: Column<Connector['partitions'][number]>[] = [
  { header: 'Partition', cell: (row) => row.partition },
  { header: 'Node', cell: (row) => <Text value={row.node ?? UNKNOWN} /> },
  { header: 'State', cell: (row) => <State state={row.state} /> },
  { header: 'Since', wide: true, cell: (row) => <Time at={row.since} /> },
  { header: 'Backlog', kind: 'number', cell: (row) => formatCount(row.backlog?.messages) },
  { header: 'Sent', kind: 'number', wide: true, cell: (row) => formatCount(row.sent) },
  { header: 'Received', kind: 'number', wide: true, cell: (row) => formatCount(row.received) },
  { header: 'Retries', kind: 'number', wide: true, cell: (row) => formatCount(row.retries) },
]

export function ConnectorPage({ name }: { name: string }): VNode {
  const params = { tenant: useTenant(), name }
  const loaded = usePoll('GET /tenants/{tenant}/connectors/{name}', { params })
  const [tested, setTested] = useState<Tested | null>(null)
  const test = async () => {
    setTested(null)
    const result = await call('POST /tenants/{tenant}/connectors/{name}/test', { params, body: {} })
    // A success that stayed on the page would contradict a later outage.
    if (result.ok) toast(`The test passed. Node ${result.node} reached the external system.`)
    else setTested({ ...result, at: Date.now() })
  }
  const connector = loaded.data
  const actions = connector && (
    <>
      <PauseButton connector={connector} />
      {can('PUT /tenants/{tenant}/connectors/{name}') && (
        <>
          <Button icon="check" onClick={test}>
            Test
          </Button>
          <a class="button" href={href(['connectors', name, 'edit'])}>
            <Icon name="edit" />
            Edit
          </a>
          <Button variant="danger" icon="trash" onClick={() => confirmDelete(connector)}>
            Delete
          </Button>
        </>
      )}
    </>
  )
  return (
    <Page
      title={
        <span class="row">
          <Text value={name} /> {connector && <State state={connector.state} />}
        </span>
      }
      actions={actions}
      description={
        connector && (
          <>
            {connector.typeLabel} · <Text value={connector.target} />
          </>
        )
      }
      back={{ href: href(['connectors']), label: 'Connectors' }}
    >
      {connector && tested && <TestResult {...tested} />}
      <Loaded resource={loaded}>
        {(data) => (
          <>
            <SilentNodes nodes={data.silent} />
            <Status connector={data} />
          </>
        )}
      </Loaded>
    </Page>
  )
}

function Status({ connector }: { connector: Connector }): VNode {
  const { backlog, lastError, definition } = connector
  const json = JSON.stringify(definition, null, 2)
  const routes = routesOf(connector)
  return (
    <>
      {lastError && (
        <Notice
          tone={isFailing(connector) ? 'bad' : 'info'}
          title={
            <>
              Last error, <Time at={lastError.time} />:
            </>
          }
        >
          <Text value={lastError.message} max={1000} />
        </Notice>
      )}
      <div class="stats">
        <Stat
          label="Backlog"
          value={formatCount(backlog?.messages)}
          hint={backlog ? formatBytes(backlog.bytes) : 'Could not be read'}
        />
        <Stat label="Oldest message" value={formatDuration(backlog?.oldestAgeMs)} hint="Time in the backlog" />
        <Stat label="Sent" value={formatCount(connector.sent)} hint="Acknowledged" />
        <Stat label="Received" value={formatCount(connector.received)} hint="Published here" />
        <Stat
          label="Dead letters"
          value={formatCount(connector.storedDeadLetters)}
          hint="Waiting for a retry"
          tone={connector.storedDeadLetters ? 'warn' : undefined}
        />
        <Stat
          label="Dropped"
          value={formatCount(backlog?.dropped)}
          hint="Backlog was full"
          tone={backlog?.dropped ? 'bad' : undefined}
        />
        {connector.sessionsLost > 0 && (
          <Stat
            label="Sessions lost"
            value={formatCount(connector.sessionsLost)}
            hint="At the remote broker"
            tone="bad"
          />
        )}
      </div>
      {connector.storedDeadLetters !== 0 && (
        <DeadLetters
          path="/tenants/{tenant}/connectors/{name}/dead-letters"
          tenant={connector.tenant}
          name={connector.name}
          description="Messages that the connector could not deliver. A retry sends them after later messages of their topics."
        />
      )}
      <Card flush title="Partitions" description="Counters restart when a partition starts on a node.">
        <Table
          label="Partitions"
          rows={connector.partitions}
          rowKey={(row) => row.partition}
          columns={PARTITION_COLUMNS}
          empty={null}
        />
      </Card>
      {routes.length > 0 && (
        <Card flush title="Mappings">
          <Table
            label="Mappings"
            rows={routes}
            rowKey={(_, index) => index}
            empty={null}
            columns={[
              { header: 'Direction', cell: (row) => row.direction },
              { header: 'From', cell: (row) => <Text mono value={row.from} /> },
              { header: 'To', cell: (row) => <Text mono value={row.to} /> },
              { header: 'QoS', kind: 'number', wide: true, cell: (row) => row.qos },
            ]}
          />
        </Card>
      )}
      <Card title="Definition" actions={<CopyButton value={json} label="Copy the definition" />}>
        <Details
          items={[
            ['Defined by', connector.source === 'config' ? 'A configuration file' : 'The API'],
            ['Version', connector.version],
          ]}
        />
        <details class="connectors-more">
          <summary>Show as JSON, with secrets masked</summary>
          <pre>
            <Text multiline value={json} max={json.length} />
          </pre>
        </details>
      </Card>
    </>
  )
}

/** Returns the direction, source, destination and QoS of each of the connector's forwarding rules. */
function routesOf({ definition, target }: Connector): { direction: string; from: string; to: string; qos: string }[] {
  const local = (rule: Rule) => `${rule.mqttTopic ?? `${rule.localPrefix ?? ''}${rule.filter}`}`
  const remote = (rule: Rule) =>
    'remotePrefix' in rule ? `${rule.remotePrefix ?? ''}${rule.filter}` : `${rule.topic ?? rule.table ?? target}`
  const rulesOf = (key: string) => (definition[key] ?? []) as Rule[]
  const events = definition.events as { types: string[]; topic?: string; table?: string } | undefined
  return [
    ...rulesOf('out').map((rule) => ({ direction: 'Out', from: local(rule), to: remote(rule), qos: `${rule.qos}` })),
    ...rulesOf('in').map((rule) => ({ direction: 'In', from: remote(rule), to: local(rule), qos: `${rule.qos}` })),
    ...(events?.types ?? []).map((from) => ({
      direction: 'Events',
      from,
      to: remote({ topic: events?.topic, table: events?.table }),
      qos: UNKNOWN,
    })),
  ]
}

function confirmDelete({ tenant, name, backlog, storedDeadLetters }: Connector): void {
  // If the user was shown that the connector has no queued messages, delete it without `force`. The API then refuses
  // the deletion if messages have been queued in the meantime.
  const force = backlog?.messages !== 0 || storedDeadLetters !== 0
  const dead = storedDeadLetters ? `, with ${plural(storedDeadLetters, 'dead letter')}` : ''
  const lost =
    backlog === null ? 'Its backlog cannot be read, and' : `Its backlog of ${plural(backlog.messages, 'message')}`
  confirmAction({
    title: (
      <>
        Delete connector <Text value={name} />?
      </>
    ),
    message: force
      ? `${lost} is discarded${dead}. This cannot be undone.`
      : 'Its backlog is empty. Its definition and secrets are deleted.',
    action: 'Delete connector',
    ...(force && { typed: name }),
    run: async () => {
      await call('DELETE /tenants/{tenant}/connectors/{name}', { params: { tenant, name }, query: { force } })
      navigate(['connectors'])
    },
    done: 'Connector deleted',
  })
}
