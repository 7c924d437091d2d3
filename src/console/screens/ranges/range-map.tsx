import type { ComponentChildren, VNode } from 'preact'
import { useRef } from 'preact/hooks'
import { KEY_SPACE_CONTENTS } from '../../../domain/range-contents.ts'
import { call, type Result, useLoad } from '../../api/index.ts'
import { formatBytes, formatClock, formatCompact, formatRate, plural } from '../../format.ts'
import { href, setQuery, useRoute } from '../../router.ts'
import { Badge, Card, Empty, Icon, Loaded, Pager, Scrollable, Select, Text, type Tone } from '../../ui/index.ts'
import type { ClusterNode, Overview } from '../cluster/health.tsx'
import { changesBetween, type Range, type RangeChange } from './range-changes.ts'

type Replica = Range['replicas'][number]
type Plan = Result<'GET /balancers'>['plan']

const PAGE = 50
const CHANGES_MAX = 12
/** With more nodes, the table needs the whole width of a laptop's screen, so the other cards go below it. */
const NODES_BESIDE_MAX = 3
/** How long a replica stays highlighted after it has changed. */
const HIGHLIGHT_MS = 6000
export const KEY_SPACES: Readonly<Record<string, string>> = Object.fromEntries(
  Object.entries(KEY_SPACE_CONTENTS).map(([name, text]) => [name, text[0]!.toUpperCase() + text.slice(1)]),
)

/**
 * Shows which nodes hold each range's replicas, and the recent changes to the ranges. `children` are rendered beside
 * this map.
 */
export function RangeMap({ overview, children }: { overview: Overview; children: ComponentChildren }): VNode {
  const { service = '', after } = useRoute().query
  const key = JSON.stringify(['ranges', service, after])
  const seen = useRef({ ranges: [] as Range[], key, changes: [] as RangeChange[] })
  const page = useLoad(
    key,
    async (signal) => {
      const query = { service: (service || undefined) as 'dist' | undefined, after, limit: PAGE }
      const [list, { plan }] = await Promise.all([
        call('GET /ranges', { query }, signal),
        call('GET /balancers', {}, signal),
      ])
      const old = seen.current
      const added = old.key === key ? changesBetween(old.ranges, list.ranges, Date.now()) : []
      seen.current = { ranges: list.ranges, key, changes: [...added, ...old.changes].slice(0, PAGE) }
      return { ...list, plan }
    },
    { everyMs: 1000, keep: true },
  )
  const { changes } = seen.current
  const { balancing, nodes } = overview
  const actions = (
    <>
      {!balancing.finished && overview.level !== 'unavailable' && (
        <Badge tone="info">Balancing {plural(balancing.pendingRanges, 'range')}</Badge>
      )}
      <Select
        label="Service"
        hideLabel
        value={service}
        options={[['', 'All data'], ...Object.entries(KEY_SPACES)]}
        onChange={(value) => setQuery({ service: value, after: null })}
      />
    </>
  )
  return (
    <div class={nodes.length > NODES_BESIDE_MAX ? 'stack' : 'cluster-columns'}>
      <Card title="Ranges" description="Each range is a Raft group. Lag is in log entries." actions={actions} flush>
        <Loaded resource={page}>
          {({ ranges, next }) => (
            <>
              {ranges.length === 0 ? (
                <Empty title="No ranges">Choose another kind of data, or go back to the first page.</Empty>
              ) : (
                <RangeTable ranges={ranges} nodes={nodes} changes={changes} />
              )}
              <Pager rows={ranges} next={next} />
            </>
          )}
        </Loaded>
      </Card>
      <div class="stack">
        {children}
        <Activity plan={page.data?.plan ?? []} changes={changes} />
      </div>
    </div>
  )
}

function RangeTable(props: { ranges: Range[]; nodes: readonly ClusterNode[]; changes: RangeChange[] }): VNode {
  const { ranges, nodes } = props
  const recent = props.changes.filter(({ at }) => Date.now() - at < HIGHLIGHT_MS)
  // Also show nodes that are known only from the ranges' replica lists. Gossip forgets a node that has been dead for a
  // long time.
  const names = new Map(nodes.map(({ id, name }) => [id, name]))
  for (const { id, node } of ranges.flatMap(({ replicas }) => replicas)) if (!names.has(id)) names.set(id, node)
  const isDown = (id: string) => !nodes.some((node) => node.id === id && node.health !== null)
  const cell = (range: Range, id: string) => {
    const replica = range.replicas.find((each) => each.id === id)
    const isChanged = recent.some((change) => change.range === range.id && change.node === id)
    return (
      <td key={id} class={`cluster-map-cell ${isDown(id) ? 'down' : ''} ${isChanged ? 'changed' : ''}`}>
        {replica ? <ReplicaMark range={range} replica={replica} /> : <span class="sr-only">No replica</span>}
      </td>
    )
  }
  return (
    <Scrollable label="Ranges by node">
      <table class="cluster-range-map" aria-label="Ranges by node">
        <thead>
          <tr>
            <th scope="col">Range</th>
            {[...names].map(([id, name]) => (
              <th key={id} scope="col" class={`cluster-map-cell ${isDown(id) ? 'down' : ''}`}>
                <Text value={name} />
              </th>
            ))}
            <th scope="col" class="number wide">
              Size
            </th>
            <th scope="col" class="number wide">
              Writes
            </th>
          </tr>
        </thead>
        <tbody>
          {ranges.map((range) => (
            <tr key={range.id}>
              <td>
                <RangeLink id={range.id} /> <RangeProblem range={range} />
                <small class="wide">{KEY_SPACES[range.service]}</small>
              </td>
              {[...names.keys()].map((id) => cell(range, id))}
              <td class="number wide">{formatBytes(range.sizeBytes)}</td>
              <td class="number wide">{formatRate(range.writeLoad)}</td>
            </tr>
          ))}
        </tbody>
      </table>
    </Scrollable>
  )
}

export function RangeLink({ id }: { id: string }): VNode {
  return (
    <a class="nowrap" href={href(['cluster', 'ranges', id])}>
      {id}
    </a>
  )
}

export function RangeProblem({ range }: { range: Range }): VNode | null {
  const voters = range.replicas.filter(({ kind }) => kind === 'voter')
  const working = voters.filter(({ role, halted }) => role !== null && halted === null)
  if (working.length * 2 <= voters.length) return <Badge tone="bad">No quorum</Badge>
  if (!working.some(({ role }) => role === 'leader')) return <Badge tone="warn">No leader</Badge>
  return range.joint ? <Badge tone="info">Moving</Badge> : null
}

function markOf({ role, kind, note, halted, lag }: Replica, isLeader: boolean): [Tone, string] {
  if (halted !== null) return ['bad', 'Halted']
  if (role === null) return note === 'waiting for a snapshot' ? ['warn', 'Copying'] : ['bad', 'Down']
  if (isLeader && role === 'leader') return ['info', 'Leader']
  if (role === 'candidate') return ['warn', 'Candidate']
  if (lag === null) return ['warn', 'No contact']
  return [note === 'ok' ? 'neutral' : 'warn', kind === 'learner' ? 'Learner' : 'Follower']
}

export function ReplicaMark({ range, replica }: { range: Range; replica: Replica }): VNode {
  const [tone, text] = markOf(replica, range.leader?.id === replica.id)
  return (
    <span
      class={`cluster-replica tone-${tone} ${replica.kind}`}
      title={replica.note === 'ok' ? undefined : replica.note}
    >
      {(tone === 'bad' || tone === 'warn') && <Icon name={tone} />}
      {text}
      {replica.role !== null && (replica.lag ?? 0) > 0 && <span class="lag">lag {formatCompact(replica.lag)}</span>}
    </span>
  )
}

function Activity({ plan, changes }: { plan: Plan; changes: RangeChange[] }): VNode {
  return (
    <Card title="Moves">
      {plan.length === 0 && changes.length === 0 ? (
        <p class="muted">No move is planned. Changes of leaders and replicas appear here as they happen.</p>
      ) : (
        <ul class="cluster-moves" aria-label="Moves">
          {plan.slice(0, CHANGES_MAX).map(({ range, action, reason }) => (
            <li key={`${range} ${action}`}>
              <small>planned</small>
              <span>
                <RangeLink id={range} /> <Text value={reason} />
              </span>
            </li>
          ))}
          {changes.slice(0, CHANGES_MAX).map((change) => (
            <li key={change}>
              <small>{formatClock(change.at)}</small>
              <span>
                <RangeLink id={change.range} /> <Text value={change.text} />
              </span>
            </li>
          ))}
        </ul>
      )}
    </Card>
  )
}
