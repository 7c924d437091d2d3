import type { VNode } from 'preact'
import { type Resource, usePoll } from '../../api/index.ts'
import { formatBytes, formatCount, formatDuration, formatRate, UNKNOWN } from '../../format.ts'
import { href } from '../../router.ts'
import { Card, Details, Empty, Loaded, Meter, Notice, Page, Stat, Table, Text, Time } from '../../ui/index.ts'
import { DecommissionProgress, DrainProgress, NodeActions } from '../maintenance/index.tsx'
import { type ClusterNode, NodeState, type Overview } from './health.tsx'

/** Formats CPU usage as a percentage of one core, such as `35 %`. */
export function formatCpu(cores: number | undefined): string {
  return cores === undefined ? UNKNOWN : `${Math.round(cores * 100)} %`
}

export function DiskUsage({ node: { name, store } }: { node: ClusterNode }): VNode {
  if (store === null) return <>{UNKNOWN}</>
  const { diskBytes, freeBytes, sizeBytes } = store
  if (diskBytes === null || freeBytes === null) return <>{formatBytes(sizeBytes)} of data</>
  return (
    <div class="cluster-disk">
      <Meter label={`Disk usage of ${name}`} value={diskBytes - freeBytes} max={diskBytes} />
      <small class="nowrap">{formatBytes(freeBytes)} free</small>
    </div>
  )
}

export function NodePage({ id, overview }: { id: string; overview: Resource<Overview> }): VNode {
  const node = overview.data?.nodes.find((each) => each.id === id || each.name === id)
  return (
    <Page
      title={
        node ? (
          <span class="row">
            <Text value={node.name} /> <NodeState node={node} />
          </span>
        ) : (
          'Node'
        )
      }
      back={{ href: href(['cluster']), label: 'Cluster' }}
      actions={node && <NodeActions node={node} />}
    >
      <Loaded resource={overview}>
        {() =>
          node ? (
            <NodeDetails node={node} />
          ) : (
            <Empty icon="cluster" title="This node is not in the cluster">
              It may have been decommissioned. The Cluster screen lists the current nodes.
            </Empty>
          )
        }
      </Loaded>
    </Page>
  )
}

function NodeDetails({ node }: { node: ClusterNode }): VNode {
  const { id, health, vitals, store } = node
  const member = usePoll('GET /members/{id}', health && { params: { id } })
  return (
    <>
      {node.error !== null && (
        <Notice tone={node.stopped ? 'warn' : 'bad'} title="The node does not respond:">
          <Text value={node.error} max={1000} />. Start it or repair its network. If it is gone permanently,
          decommission it.
        </Notice>
      )}
      {node.draining && health && <DrainProgress node={node} />}
      {node.decommissioning && <DecommissionProgress node={node} />}
      {node.damage && (
        <Notice tone={node.damage.state === 'repaired' ? 'info' : 'warn'}>
          <Text value={node.damage.summary} max={1000} />
          {node.damage.findings.map(({ at, detail }) => (
            <div key={at + detail}>
              <Time at={at} />: <Text value={detail} max={1000} />
            </div>
          ))}
        </Notice>
      )}
      {node.slow && (
        <Notice tone="warn">
          <Text value={node.slow.message} max={1000} />
        </Notice>
      )}
      {health?.reasons
        .filter(
          ({ part }) => part !== 'damage' && !(node.slow && part === 'slow') && !(node.draining && part === 'node'),
        )
        .map(({ message }) => (
          <Notice key={message} tone="warn">
            <Text value={message} max={1000} />
          </Notice>
        ))}
      <div class="stats">
        <Stat label="Clients" value={formatCount(node.connections)} />
        <Stat label="Messages in" value={formatRate(vitals?.received)} />
        <Stat label="Messages out" value={formatRate(vitals?.sent)} />
        <Stat label="CPU, of one core" value={formatCpu(vitals?.cpu)} />
        <Stat label="Memory" value={formatBytes(vitals?.memoryBytes)} />
        <Stat label="Stored data" value={formatBytes(store?.sizeBytes)} />
      </div>
      <div class="grid">
        <Card title="Node">
          <Details
            items={[
              ['Version', <Text key="version" value={node.version} />],
              vitals
                ? ['Uptime', formatDuration(vitals.uptimeSeconds * 1000)]
                : ['Since', <Time key="since" at={node.since} />],
              ['Zone', <Text key="zone" value={node.zone ?? 'None'} />],
              ['Node roles', node.roles.join(', ')],
              ['Ranges', store ? `Leads ${store.leaders} of ${store.replicas}` : UNKNOWN],
              ['Disk', <DiskUsage key="disk" node={node} />],
              ['Gossip address', <Text key="address" mono value={node.address} />],
              ['Id', <Text key="id" mono value={id} />],
            ]}
          />
        </Card>
        {health && (
          <Card title="Listeners" flush>
            <Loaded resource={member}>
              {({ status }) => (
                <Table
                  label="Listeners"
                  rows={status.listeners}
                  rowKey={(_, index) => index}
                  empty={null}
                  columns={[
                    { header: 'Name', cell: ({ name }) => <Text value={name} /> },
                    { header: 'Type', cell: ({ type }) => type },
                    { header: 'Address', cell: ({ address }) => <Text mono value={address} /> },
                    { header: 'Port', cell: ({ closed }) => (closed ? 'closed' : 'listening') },
                  ]}
                />
              )}
            </Loaded>
          </Card>
        )}
      </div>
    </>
  )
}
