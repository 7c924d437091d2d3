import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { call, can, type Input, usePoll } from '../../api/index.ts'
import { formatBytes, formatCount, formatRate } from '../../format.ts'
import { href } from '../../router.ts'
import {
  Button,
  Card,
  confirmAction,
  Details,
  FormDialog,
  Loaded,
  Page,
  Select,
  Table,
  Text,
  toast,
  visible,
} from '../../ui/index.ts'
import { type ClusterNode, NodeLink } from '../cluster/health.tsx'
import type { Range } from './range-changes.ts'
import { KEY_SPACES, RangeProblem, ReplicaMark } from './range-map.tsx'

type Replica = Range['replicas'][number]

async function change(id: string, act: string, body: Input<'POST /ranges/{id}/{act}'>['body'] = {}): Promise<void> {
  toast((await call('POST /ranges/{id}/{act}', { params: { id, act }, body })).message)
}

export function RangePage({ id, nodes }: { id: string; nodes: readonly ClusterNode[] }): VNode {
  const resource = usePoll('GET /ranges/{id}', { params: { id } }, { everyMs: 1500 })
  const range = resource.data?.range
  const split = () =>
    confirmAction({
      title: `Split ${id}?`,
      message: 'The range is divided in the middle of its data. The balancers may merge small ranges again.',
      action: 'Split',
      run: () => change(id, 'split', { at: 'middle' }),
    })
  const canSplit = range !== undefined && range.service !== 'cluster' && can('POST /ranges/{id}/{act}')
  return (
    <Page
      title={<Text value={id} />}
      description={range && KEY_SPACES[range.service]}
      back={{ href: href(['cluster']), label: 'Cluster' }}
      actions={canSplit && <Button onClick={split}>Split</Button>}
    >
      <Loaded resource={resource}>
        {({ range: shown, sentences }) => (
          <>
            <Card title="Range" actions={<RangeProblem range={shown} />}>
              <Details
                items={[
                  ['Size', formatBytes(shown.sizeBytes)],
                  ['Writes', formatRate(shown.writeLoad)],
                  ['Queries', formatRate(shown.queryLoad)],
                  ['Term', formatCount(shown.term)],
                  ['First key', shown.start ? <Text mono value={shown.start} max={64} /> : 'Unbounded'],
                  ['End key', shown.end ? <Text mono value={shown.end} max={64} /> : 'Unbounded'],
                ]}
              />
            </Card>
            <Replicas range={shown} nodes={nodes} />
            <Card title="Range status and planned changes">
              <pre>
                <Text multiline value={sentences.join('\n')} />
              </pre>
            </Card>
          </>
        )}
      </Loaded>
    </Page>
  )
}

function Replicas({ range, nodes }: { range: Range; nodes: readonly ClusterNode[] }): VNode {
  const [moved, setMoved] = useState<Replica | null>(null)
  const isVoter = (node: string) => range.replicas.some(({ id, kind }) => id === node && kind === 'voter')
  const targets = nodes.filter(({ id, health }) => health !== null && !isVoter(id))
  const transfer = ({ id, node }: Replica) =>
    confirmAction({
      title: `Make ${visible(node)} the leader of ${range.id}?`,
      message: 'Writes to the range pause briefly. The balancers may move the leadership again.',
      action: 'Transfer leadership',
      run: () => change(range.id, 'transfer', { to: id }),
    })
  const actions = (replica: Replica) =>
    replica.kind === 'voter' && (
      <>
        {replica.role === 'follower' && (
          <Button small onClick={() => transfer(replica)}>
            Make leader
          </Button>
        )}
        {targets.length > 0 && (
          <Button small onClick={() => setMoved(replica)}>
            Move
          </Button>
        )}
      </>
    )
  return (
    <Card title="Replicas" flush>
      <Table
        label="Replicas"
        rows={range.replicas}
        rowKey={({ id }) => id}
        empty={null}
        columns={[
          { header: 'Node', cell: ({ id, node }) => <NodeLink id={id} name={node} /> },
          { header: 'Raft role', cell: (replica) => <ReplicaMark range={range} replica={replica} /> },
          { header: 'State', wide: true, cell: ({ note }) => <Text value={note} /> },
          { header: 'Commit index', kind: 'number', wide: true, cell: ({ commit }) => formatCount(commit) },
          { header: 'Applied index', kind: 'number', wide: true, cell: ({ applied }) => formatCount(applied) },
          { header: 'Log size', kind: 'number', wide: true, cell: ({ logBytes }) => formatBytes(logBytes) },
          can('POST /ranges/{id}/{act}') && { header: 'Actions', kind: 'actions', cell: actions },
        ]}
      />
      {moved && <MoveDialog range={range.id} from={moved} targets={targets} onClose={() => setMoved(null)} />}
    </Card>
  )
}

function MoveDialog(props: { range: string; from: Replica; targets: ClusterNode[]; onClose(): void }): VNode {
  const { range, from, targets, onClose } = props
  const [to, setTo] = useState(targets[0]?.id ?? '')
  return (
    <FormDialog
      title={`Move the replica of ${range} off ${visible(from.node)}?`}
      action="Move replica"
      onSubmit={() => change(range, 'move', { from: from.id, to })}
      onClose={onClose}
    >
      <p>The data is copied first, so the range keeps its failure tolerance.</p>
      <Select
        label="To"
        errors={/\b(node|store)\b/i}
        value={to}
        onChange={setTo}
        options={targets.map(({ id, name }) => [id, name] as const)}
      />
    </FormDialog>
  )
}
