/** Draining and decommissioning a node. */
import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { call, can, refreshAll, usePoll } from '../../api/index.ts'
import { plural } from '../../format.ts'
import {
  Button,
  Card,
  FormDialog,
  Loaded,
  Notice,
  naming,
  Table,
  Text,
  TextField,
  toast,
  visible,
} from '../../ui/index.ts'
import type { ClusterNode } from '../cluster/health.tsx'
import { RangeLink } from '../ranges/range-map.tsx'

interface DialogProps {
  node: ClusterNode
  onClose(): void
}

export function NodeActions({ node, small = false }: { node: ClusterNode; small?: boolean }): VNode {
  const [dialog, setDialog] = useState<'drain' | 'decommission' | null>(null)
  const close = () => setDialog(null)
  const cancel = async (what: 'drain' | 'decommission') => {
    await call(`DELETE /${what}/{node}`, { params: { node: node.id } })
    toast(`Cancelled the ${what} of ${node.name}`)
    refreshAll()
  }
  const canDrain = can('POST /drain/{node}') && node.health !== null && !node.decommissioning
  return (
    <>
      {canDrain && (
        <Button small={small} onClick={() => (node.draining ? cancel('drain') : setDialog('drain'))}>
          {node.draining ? 'Cancel drain' : 'Drain'}
        </Button>
      )}
      {can('POST /decommission/{node}') && (
        <Button
          small={small}
          onClick={() => (node.decommissioning ? cancel('decommission') : setDialog('decommission'))}
        >
          {node.decommissioning ? 'Cancel decommission' : 'Decommission'}
        </Button>
      )}
      {dialog === 'drain' && <DrainDialog node={node} onClose={close} />}
      {dialog === 'decommission' && <DecommissionDialog node={node} onClose={close} />}
    </>
  )
}

function DrainDialog({ node, onClose }: DialogProps): VNode {
  const params = { node: node.id }
  const drain = usePoll('GET /drain/{node}', { params })
  const [rate, setRate] = useState('')
  const submit = async () => {
    await call('POST /drain/{node}', { params, body: rate === '' ? {} : { perSecond: Number(rate) } })
    toast(`Draining ${node.name}`)
  }
  return (
    <FormDialog title={`Drain ${visible(node.name)}?`} action="Drain node" danger onSubmit={submit} onClose={onClose}>
      <p>
        The node hands over its range leaderships, disconnects its {plural(node.connections ?? 0, 'client')} and accepts
        no new ones. Its data and all persistent sessions stay.
      </p>
      <QuorumRisk ranges={drain.data?.quorumAtRisk} />
      <TextField
        label="Clients to disconnect per second"
        errors={naming('perSecond')}
        type="number"
        min={1}
        max={100_000}
        placeholder="As configured"
        value={rate}
        onChange={setRate}
      />
    </FormDialog>
  )
}

function QuorumRisk({ ranges = [] }: { ranges: readonly string[] | undefined }): VNode | null {
  if (ranges.length === 0) return null
  return (
    <Notice tone="warn" title="Do not stop this node yet.">
      These ranges would lose their quorum: {ranges.join(', ')}.
    </Notice>
  )
}

export function DrainProgress({ node }: { node: ClusterNode }): VNode | null {
  const { data } = usePoll('GET /drain/{node}', { params: { node: node.id } }, { everyMs: 1000 })
  if (!data?.draining) return null
  if (data.inNotice) return <Notice title="Draining.">Waiting for load balancers to notice.</Notice>
  if (data.connections > 0 || data.leaders > 0) {
    return (
      <Notice title="Draining.">
        {plural(data.connections, 'client')} and {plural(data.leaders, 'range leadership')} remain.
      </Notice>
    )
  }
  if (data.quorumAtRisk?.length) return <QuorumRisk ranges={data.quorumAtRisk} />
  return (
    <Notice tone="ok" title="Drained.">
      The node has no clients and leads no range. It is safe to stop.
    </Notice>
  )
}

function DecommissionDialog({ node, onClose }: DialogProps): VNode {
  const params = { node: node.id }
  const preview = usePoll('GET /decommission/{node}', { params })
  const [typed, setTyped] = useState('')
  const name = visible(node.name)
  const plan = preview.data?.plan
  const isAllowed = plan?.refused.length === 0
  const submit = async () => {
    // The request field `yes` confirms that the user accepts the warnings about decommissioning this node. Set it only
    // if this dialog has shown warnings.
    await call('POST /decommission/{node}', { params, body: { yes: plan!.warnings.length > 0 } })
    toast(`Decommissioning ${node.name}`)
  }
  const notices = (tone: 'bad' | 'warn', sentences: readonly string[] = []) =>
    sentences.length > 0 && (
      <Notice tone={tone}>
        {sentences.slice(0, 10).map((sentence) => (
          <p key={sentence}>
            <Text value={sentence} max={1000} />
          </p>
        ))}
      </Notice>
    )
  return (
    <FormDialog
      title={`Decommission ${name}?`}
      action="Decommission node"
      danger
      disabled={!isAllowed || typed !== name}
      onSubmit={submit}
      onClose={onClose}
    >
      <Loaded resource={preview}>
        {() => (
          <>
            <p>
              The node gives up its {plural(plan?.replicas ?? 0, 'replica')}, leaves the cluster and stops. It can never
              rejoin with its data directory.
            </p>
            {notices('bad', plan?.refused)}
            {notices('warn', plan?.warnings)}
            {preview.data?.values && <p>Only this node's configuration file has these values:</p>}
            {notices('warn', preview.data?.values)}
          </>
        )}
      </Loaded>
      {isAllowed && <TextField label={`Type ${name} to confirm`} mono value={typed} onChange={setTyped} />}
    </FormDialog>
  )
}

export function DecommissionProgress({ node }: { node: ClusterNode }): VNode {
  const progress = usePoll('GET /decommission/{node}', { params: { node: node.id } }, { everyMs: 1000 })
  return (
    <Card title="Decommission" description="The node leaves once these replicas have moved" flush>
      <Loaded resource={progress}>
        {({ plan }) => (
          <Table
            label="Remaining replicas"
            rows={plan?.remaining.slice(0, 100) ?? []}
            rowKey={({ range }) => range}
            empty={<Notice tone="ok">All replicas have moved. The node is removed in a few seconds.</Notice>}
            columns={[
              { header: 'Range', cell: ({ range }) => <RangeLink id={range} /> },
              { header: 'Raft role', cell: ({ role, leads }) => (leads ? 'leader' : role) },
              { header: 'Waiting for', cell: ({ waits }) => <Text value={waits} /> },
            ]}
          />
        )}
      </Loaded>
    </Card>
  )
}
