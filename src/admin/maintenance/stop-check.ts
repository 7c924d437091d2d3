import type { RangeInfo } from '../ranges/views.ts'

export interface StopCheck {
  node: string
  safe: boolean
  /** The ranges that need this node for their quorum, at most 10. */
  ranges: string[]
  /** True if the cluster has recorded the permission, so that it counts when other nodes request theirs. */
  reserved: boolean
  /** Why the permission could not be recorded, if that is the only obstacle. */
  error?: string
}

export interface StopCandidate {
  id: string
  /** The ranges that gossip shows to be at risk, which also takes failed links between other nodes into account. */
  quorumAtRisk?: readonly string[] | undefined
  /** The other nodes that count as stopped although they still run. */
  stopping?: readonly string[]
}

const LISTED_MAX = 10

/** Lists the ranges (at most 10) that lose their quorum if the node stops. */
export function rangesNeeding(ranges: readonly RangeInfo[], node: StopCandidate): string[] {
  const needing = ranges.filter((range) => needsNode(range, node))
  return needing.slice(0, LISTED_MAX).map(({ id }) => id)
}

/** True if a majority of the range's voters has responded, and has not halted. */
export function hasRunningQuorum(range: RangeInfo): boolean {
  const { running, quorum } = votersOf(range)
  return running.length >= quorum
}

/**
 * True if the range has a quorum, but its other voters do not form one: too many are down, behind or about to stop.
 * Waiting cannot help a range that has already lost its quorum, or that has fewer than three voters, so those do not
 * count.
 */
function needsNode(range: RangeInfo, { id: self, quorumAtRisk = [], stopping = [] }: StopCandidate): boolean {
  const { count, running, quorum } = votersOf(range)
  if (count < 3 || running.length < quorum) return false
  // A joint configuration needs two quorums, and the list shows only one set of voters. It ends within moments.
  const holds = (node: string) => range.replicas.some(({ id }) => id === node)
  if (range.joint && holds(self) && stopping.some(holds)) return true
  if (!running.some(({ id }) => id === self)) return false
  const staying = running.filter(({ id, note }) => id !== self && note === 'ok' && !stopping.includes(id))
  return staying.length < quorum || quorumAtRisk.includes(range.id)
}

function votersOf({ replicas }: RangeInfo): { count: number; running: RangeInfo['replicas']; quorum: number } {
  const voters = replicas.filter(({ kind }) => kind === 'voter')
  const running = voters.filter(({ role, halted }) => role !== null && halted === null)
  return { count: voters.length, running, quorum: Math.floor(voters.length / 2) + 1 }
}
