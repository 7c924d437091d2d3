import type { Static } from '@sinclair/typebox'
import type { QueriedNode, RangeInfo, ReplicaInfo } from '../ranges/views.ts'
import type { STOP_CHECK } from './schemas.ts'

export type StopCheck = Static<typeof STOP_CHECK>

export interface StopCandidate {
  id: string
  /** The ranges that gossip shows to be at risk, which also takes failed links between other nodes into account. */
  quorumAtRisk?: readonly string[] | undefined
  /** The other nodes that count as stopped although they still run. */
  stopping?: readonly string[]
}

type NodeStates = readonly { id: string; state: QueriedNode['state'] }[]

export interface AllRanges {
  ranges: RangeInfo[]
  nodes: NodeStates
}

const LISTED_MAX = 10

/** Lists the ranges (at most 10) that lose their quorum if the node stops. */
export function rangesNeeding({ ranges, nodes }: AllRanges, node: StopCandidate): string[] {
  const needing = ranges.filter((range) => needsNode(range, nodes, node))
  return needing.slice(0, LISTED_MAX).map(({ id }) => id)
}

/** True unless so many of the range's voters are known to be down that the others are no majority. */
export function mayHaveQuorum(range: RangeInfo, nodes: NodeStates): boolean {
  const { running, quorum } = votersOf(range, nodes)
  return running.length >= quorum
}

/**
 * True if the range may have a quorum, but its other voters do not form one: too many are down, silent, behind or about
 * to stop. Waiting cannot help a range that has already lost its quorum, or that has fewer than three voters, so those
 * do not count.
 */
function needsNode(range: RangeInfo, nodes: NodeStates, candidate: StopCandidate): boolean {
  const { id: self, quorumAtRisk = [], stopping = [] } = candidate
  const { count, running, quorum } = votersOf(range, nodes)
  if (count < 3 || running.length < quorum) return false
  // A joint configuration needs two quorums, and the list shows only one set of voters. It ends within moments.
  const holds = (node: string) => range.replicas.some(({ id }) => id === node)
  if (range.joint && holds(self) && stopping.some(holds)) return true
  if (!running.some(({ id }) => id === self)) return false
  const staying = running.filter(({ id, note }) => id !== self && note === 'ok' && !stopping.includes(id))
  return staying.length < quorum || quorumAtRisk.includes(range.id)
}

/** A voter that does not respond may only be busy, so it counts as running until gossip declares its node dead. */
function votersOf(
  { replicas }: RangeInfo,
  nodes: NodeStates,
): { count: number; running: ReplicaInfo[]; quorum: number } {
  const isLive = (node: string) => nodes.some(({ id, state }) => id === node && state !== 'dead')
  const voters = replicas.filter(({ kind }) => kind === 'voter')
  const running = voters.filter(({ id, note, role, halted }) =>
    note === 'node does not respond' ? isLive(id) : role !== null && halted === null,
  )
  return { count: voters.length, running, quorum: Math.floor(voters.length / 2) + 1 }
}
