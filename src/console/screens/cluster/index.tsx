import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { can, type Resource, usePoll } from '../../api/index.ts'
import { formatBytes, formatCount, formatRate, plural, UNKNOWN } from '../../format.ts'
import { useRoute } from '../../router.ts'
import { Badge, Button, Card, Loaded, Page, Table, Text } from '../../ui/index.ts'
import { NodeActions } from '../maintenance/index.tsx'
import { RebalanceDialog, RebalanceProgress } from '../maintenance/rebalance.tsx'
import { RangePage } from '../ranges/range.tsx'
import { RangeMap } from '../ranges/range-map.tsx'
import { Connectivity } from './connectivity.tsx'
import { HealthBanner, NodeLink, NodeState, type Overview, SettingDifferences } from './health.tsx'
import { DiskUsage, formatCpu, NodePage } from './node.tsx'
import { StoredValues, WaitingChanges } from './stored-values.tsx'

export function ClusterScreen(): VNode {
  const [, view, id] = useRoute().path
  const overview = usePoll('GET /overview', {}, { everyMs: 1500 })
  if (view === 'nodes' && id) return <NodePage id={id} overview={overview} />
  if (view === 'ranges' && id) return <RangePage id={id} nodes={overview.data?.nodes ?? []} />
  return <ClusterPage overview={overview} />
}

function ClusterPage({ overview }: { overview: Resource<Overview> }): VNode {
  const [isRebalancing, setRebalancing] = useState(false)
  const rebalance = can('POST /rebalance') && (
    <Button icon="refresh" onClick={() => setRebalancing(true)}>
      Rebalance clients
    </Button>
  )
  return (
    <Page title="Cluster" description="Nodes, and the ranges of data that they replicate" actions={rebalance}>
      <Loaded resource={overview}>
        {(data) => (
          <>
            <HealthBanner overview={data} isStale={overview.error !== null} />
            <SettingDifferences overview={data} />
            <WaitingChanges overview={data} />
            <RebalanceProgress />
            {data.partitioned && <Connectivity nodes={data.nodes} />}
            <Nodes overview={data} />
            <RangeMap overview={data}>
              {!data.partitioned && data.nodes.length > 1 && <Connectivity nodes={data.nodes} />}
            </RangeMap>
            <StoredValues overview={data} />
          </>
        )}
      </Loaded>
      {isRebalancing && <RebalanceDialog onClose={() => setRebalancing(false)} />}
    </Page>
  )
}

function Version({ version }: { version: string }): VNode {
  const [release = '', build = ''] = version.split('+')
  return (
    <>
      <Text value={release} />
      <small>
        <Text value={build} />
      </small>
    </>
  )
}

function Nodes({ overview: { nodes, balancing } }: { overview: Overview }): VNode {
  const versions = new Set(nodes.map(({ version }) => version)).size
  const mixed = versions > 1 && <Badge tone="warn">{plural(versions, 'version')}</Badge>
  return (
    <Card title="Nodes" actions={mixed} flush>
      <Table
        label="Nodes"
        rows={nodes}
        rowKey={({ id }) => id}
        empty={null}
        columns={[
          {
            header: 'Node',
            cell: (node) => (
              <>
                <NodeLink {...node} />
                <small class="nowrap wide">
                  <Text value={[node.zone, node.self && 'this node'].filter(Boolean).join(' · ')} />
                </small>
              </>
            ),
          },
          { header: 'State', cell: (node) => <NodeState node={node} /> },
          { header: 'Clients', kind: 'number', cell: ({ connections }) => formatCount(connections) },
          {
            header: 'In / out',
            kind: 'number',
            wide: true,
            cell: ({ vitals }) => (vitals ? `${formatRate(vitals.received)} · ${formatRate(vitals.sent)}` : UNKNOWN),
          },
          { header: 'CPU', kind: 'number', cell: ({ vitals }) => formatCpu(vitals?.cpu) },
          { header: 'Memory', kind: 'number', wide: true, cell: ({ vitals }) => formatBytes(vitals?.memoryBytes) },
          { header: 'Disk', wide: true, cell: (node) => <DiskUsage node={node} /> },
          {
            header: 'Leads',
            kind: 'number',
            wide: true,
            cell: ({ store }) => (store ? `${store.leaders} of ${store.replicas}` : UNKNOWN),
          },
          { header: 'Version', wide: true, cell: ({ version }) => <Version version={version} /> },
          can('POST /drain/{node}') && {
            header: 'Actions',
            kind: 'actions',
            wide: true,
            cell: (node) => <NodeActions node={node} small />,
          },
        ]}
      />
      {balancing.notLeading?.map(({ message }) => (
        <p key={message} class="cluster-not-leading muted">
          <Text value={message} max={2000} />.
        </p>
      ))}
    </Card>
  )
}
