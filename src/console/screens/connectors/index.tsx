import type { VNode } from 'preact'
import { call, can, useLoad, useTenant } from '../../api/index.ts'
import { formatBytes, formatCount, formatDuration } from '../../format.ts'
import { href, useQueryParam, useRoute } from '../../router.ts'
import { Card, type Column, Empty, Icon, Loaded, Page, Segmented, SilentNodes, Table, Text } from '../../ui/index.ts'
import { ConnectorPage } from './connector.tsx'
import { EditorPage } from './editor.tsx'
import { type Connector, isFailing, PauseButton, State } from './status.tsx'

export function ConnectorsScreen(): VNode {
  const { path, query } = useRoute()
  const [, name, view] = path
  const mayEdit = can('POST /tenants/{tenant}/connectors')
  // The form for a new connector is selected by a query parameter. A path such as `/new` would collide with a connector
  // named `new`.
  if (name === undefined) return query.new !== undefined && mayEdit ? <EditorPage name={null} /> : <ConnectorList />
  return view === 'edit' && mayEdit ? <EditorPage key={name} name={name} /> : <ConnectorPage key={name} name={name} />
}

function ConnectorList(): VNode {
  const tenant = useTenant()
  const [scope, setScope] = useQueryParam('scope')
  const isAll = scope === 'all' && can('GET /connectors')
  const list = useLoad(JSON.stringify([isAll, tenant]), (signal) =>
    isAll
      ? call('GET /connectors', {}, signal)
      : call('GET /tenants/{tenant}/connectors', { params: { tenant } }, signal),
  )
  const columns: (Column<Connector> | false)[] = [
    {
      header: 'Connector',
      cell: (row) => (
        <>
          <a href={href(['connectors', row.name], isAll ? { tenant: row.tenant } : {})}>
            <Text value={row.name} />
          </a>
          <small>
            {row.typeLabel}
            <span class="wide">
              {' '}
              · <Text value={row.target} max={60} />
            </span>
          </small>
        </>
      ),
    },
    isAll && { header: 'Tenant', wide: true, cell: (row) => <Text value={row.tenant} /> },
    {
      header: 'State',
      cell: (row) => (
        <>
          <State state={row.state} />
          {isFailing(row) && row.lastError && (
            <div class="wide">
              <small>
                <Text value={row.lastError.message} max={80} />
              </small>
            </div>
          )}
        </>
      ),
    },
    {
      header: 'Backlog',
      kind: 'number',
      cell: ({ backlog }) => (
        <>
          {formatCount(backlog?.messages)}
          {!!backlog?.bytes && <small>{formatBytes(backlog.bytes)}</small>}
        </>
      ),
    },
    { header: 'Oldest', kind: 'number', wide: true, cell: ({ backlog }) => formatDuration(backlog?.oldestAgeMs) },
    { header: 'Sent', kind: 'number', wide: true, cell: (row) => formatCount(row.sent) },
    { header: 'Received', kind: 'number', wide: true, cell: (row) => formatCount(row.received) },
    { header: 'Dead letters', kind: 'number', wide: true, cell: (row) => formatCount(row.deadLetters) },
    { header: 'Actions', kind: 'actions', cell: (row) => <PauseButton small connector={row} /> },
  ]
  const mayCreate = can('POST /tenants/{tenant}/connectors')
  const create = mayCreate && (
    <a class="button primary" href={href(['connectors'], { new: 'connector' })}>
      <Icon name="plus" />
      New connector
    </a>
  )
  return (
    <Page title="Connectors" description="Links that exchange messages with external systems." actions={create}>
      <Card flush>
        {can('GET /connectors') && (
          <div class="toolbar">
            <Segmented
              label="Scope"
              value={isAll ? 'all' : ''}
              onChange={setScope}
              options={[
                ['', 'This tenant'],
                ['all', 'All tenants'],
              ]}
            />
          </div>
        )}
        <Loaded resource={list}>
          {({ connectors, silent }) => (
            <>
              <SilentNodes nodes={silent} />
              <Table
                label="Connectors"
                rows={connectors}
                rowKey={(row) => `${row.tenant} ${row.name}`}
                columns={columns}
                empty={
                  <Empty icon="connectors" title="No connectors">
                    {mayCreate ? 'Create one' : 'An admin of the cluster can create one'} to exchange messages with
                    another system. Its backlog is replicated, and survives an outage of that system.
                  </Empty>
                }
              />
            </>
          )}
        </Loaded>
      </Card>
    </Page>
  )
}
