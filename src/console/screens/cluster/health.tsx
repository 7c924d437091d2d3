import type { VNode } from 'preact'
import { contentsOf } from '../../../domain/range-contents.ts'
import type { Result } from '../../api/index.ts'
import { plural } from '../../format.ts'
import { href } from '../../router.ts'
import { Badge, Icon, Notice, Text, type Tone } from '../../ui/index.ts'

export type Overview = Result<'GET /overview'>
export type ClusterNode = Overview['nodes'][number]

const LEVELS = {
  healthy: ['ok', 'Healthy'],
  degraded: ['warn', 'Degraded'],
  unavailable: ['bad', 'Data unavailable'],
} as const
/** Maximum number of nodes shown in the cluster health banner. Nodes with a problem are shown first. */
const CHIPS_MAX = 12

export function stateOf(node: ClusterNode): [Tone, string] {
  if (node.stopped) return ['warn', 'Stopped']
  if (node.slow && node.slow.cause !== 'link') return [node.slow.stage === 'demoted' ? 'warn' : 'bad', 'Slow']
  if (node.health === null) return ['bad', 'Unreachable']
  if (node.decommissioning) return ['warn', 'Decommissioning']
  if (node.draining) return ['warn', 'Draining']
  if (node.store?.full) return ['bad', 'Disk full']
  if (!node.health.ready) return ['bad', 'Not ready']
  if (node.state === 'suspect') return ['warn', 'Suspect']
  return node.health.reasons.length > 0 ? ['warn', 'Degraded'] : ['ok', 'Up']
}

export function NodeState({ node }: { node: ClusterNode }): VNode {
  const [tone, text] = stateOf(node)
  return <Badge tone={tone}>{text}</Badge>
}

export function NodeLink({ id, name }: { id: string; name: string }): VNode {
  return (
    <a href={href(['cluster', 'nodes', id])}>
      <Text value={name} />
    </a>
  )
}

export function SettingDifferences({ overview: { settings } }: { overview: Overview }): VNode | null {
  if (!settings?.differing) return null
  return (
    <Notice tone="warn" title={`The nodes differ in ${plural(settings.differing, 'setting')}.`}>
      {settings.differences.map(({ key, message }) => (
        <p key={key}>
          <Text value={message} max={1000} />
        </p>
      ))}
    </Notice>
  )
}

/** The cluster's health in one sentence, and how many node and zone failures it tolerates. */
export function HealthBanner(props: { overview: Overview; isStale: boolean; withNodes?: boolean }): VNode {
  const { level, partitioned, sentence, tolerance, nodes } = props.overview
  const [tone, title] = props.isStale
    ? (['neutral', 'Last known state'] as const)
    : partitioned
      ? (['bad', 'Partitioned'] as const)
      : LEVELS[level]
  const isUp = (node: ClusterNode) => Number(stateOf(node)[0] === 'ok')
  const chips = nodes.length > CHIPS_MAX ? nodes.toSorted((a, b) => isUp(a) - isUp(b)).slice(0, CHIPS_MAX) : nodes
  return (
    <section class={`cluster-health tone-${tone}`} aria-label="Cluster health">
      <Icon name={tone === 'neutral' ? 'info' : tone} />
      <div class="cluster-health-text" role="status">
        <h2>{title}</h2>
        <p>
          <Text value={sentence} max={1000} />
        </p>
      </div>
      {props.withNodes && (
        <div class="row cluster-health-nodes">
          {chips.map((node) => {
            const [nodeTone, state] = stateOf(node)
            return (
              <a key={node.id} href={href(['cluster', 'nodes', node.id])}>
                <Badge tone={nodeTone}>
                  <Text value={nodeTone === 'ok' ? node.name : `${node.name}: ${state.toLowerCase()}`} />
                </Badge>
              </a>
            )
          })}
          {chips.length < nodes.length && <a href={href(['cluster'])}>{nodes.length - chips.length} more</a>}
        </div>
      )}
      <div class="cluster-health-tolerance">
        <strong>
          {tolerance.nodeFailures === 0
            ? 'Tolerates no node failure'
            : `Tolerates ${plural(tolerance.nodeFailures, 'node failure')}`}
        </strong>
        <small>{toleranceHintOf(props.overview)}</small>
        {tolerance.zones !== undefined && (
          <strong>
            {tolerance.zones.failures === 0
              ? 'Tolerates no zone failure'
              : `Tolerates ${plural(tolerance.zones.failures, 'zone failure')}`}
          </strong>
        )}
      </div>
      {!props.withNodes && tolerance.networkSplits !== undefined && (
        <small class="cluster-health-splits">
          <Text value={tolerance.networkSplits.message} max={1000} />.
          {tolerance.twoFailuresCommand !== undefined && (
            <>
              {' '}
              To tolerate two node failures, run <code>{tolerance.twoFailuresCommand}</code>.
            </>
          )}
        </small>
      )}
    </section>
  )
}

function toleranceHintOf({ tolerance, nodes, balancing }: Overview): string {
  const isNodeMissing = nodes.some(({ health }) => health === null)
  if (tolerance.rangesWithoutQuorum > 0)
    return isNodeMissing ? 'Restore the missing nodes to regain quorum' : 'until every range has a quorum'
  if (tolerance.nodeFailures > 0) return 'before a range loses its quorum'
  if (isNodeMissing) return 'Restore the missing node before you stop another'
  if (nodes.length < 3) return 'Three nodes tolerate one failure'
  return balancing.finished
    ? `Limited by the replicas of ${contentsOf(tolerance.limitedBy.slice(0, 1))}`
    : 'Replicas are still being added'
}
