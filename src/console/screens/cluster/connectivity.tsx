import type { VNode } from 'preact'
import { Card, Icon, Scrollable, Text } from '../../ui/index.ts'
import type { ClusterNode } from './health.tsx'

const LINKS = {
  self: { tone: 'neutral', text: 'same node', mark: '' },
  unknown: { tone: 'neutral', text: 'unknown', mark: '?' },
  up: { tone: 'ok', text: 'reachable', mark: 'check' },
  down: { tone: 'bad', text: 'unreachable', mark: 'close' },
} as const

function linkOf(from: ClusterNode, to: ClusterNode): keyof typeof LINKS {
  if (from.id === to.id) return 'self'
  if (from.self && to.health === null) return 'down'
  if (from.unreachable === null) return 'unknown'
  return from.unreachable.includes(to.id) ? 'down' : 'up'
}

/**
 * Shows which nodes can reach each other, as a matrix. Nodes that responded are listed first, so that each side of a
 * network partition appears as one block of cells.
 */
export function Connectivity(props: { nodes: readonly ClusterNode[] }): VNode {
  const nodes = props.nodes.toSorted((a, b) => Number(a.health === null) - Number(b.health === null))
  const cell = (from: ClusterNode, to: ClusterNode) => {
    const { tone, text, mark } = LINKS[linkOf(from, to)]
    return (
      <td key={to.id} class={`tone-${tone}`} title={text}>
        {mark === 'check' || mark === 'close' ? <Icon name={mark} /> : <span aria-hidden="true">{mark}</span>}
        <span class="sr-only">{text}</span>
      </td>
    )
  }
  return (
    <Card title="Connectivity" description="Each row shows which nodes that node can reach">
      <Scrollable label="Connectivity">
        <table class="cluster-links" aria-label="Connectivity">
          <thead>
            <tr>
              <th scope="col">
                <span class="sr-only">From</span>
              </th>
              {nodes.map(({ id, name }) => (
                <th key={id} scope="col">
                  <Text value={name} />
                </th>
              ))}
            </tr>
          </thead>
          <tbody>
            {nodes.map((from) => (
              <tr key={from.id}>
                <th scope="row">
                  <Text value={from.name} />
                </th>
                {nodes.map((to) => cell(from, to))}
              </tr>
            ))}
          </tbody>
        </table>
      </Scrollable>
      {nodes.some(({ health }) => health === null) && (
        <small>
          From here, a node that has failed looks like one behind a partition. Open its own console to see its side.
        </small>
      )}
    </Card>
  )
}
