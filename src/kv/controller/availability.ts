import type { HealthReason } from '../../cluster/health.ts'
import type { ZoneTolerance } from '../../rpc/generated/node.ts'
import type { KeySpaceName, RangeDescriptor } from '../range/coprocessor.ts'

/** The health of one cluster node, as the local node sees it. */
export interface NodeView {
  id: string
  name: string
  zone: string | null
  /** The advertised RPC address. */
  rpc?: string | null
  /** The node is reachable by gossip, and not in standby. Its RPC links may still be down. */
  up: boolean
  /** The node has the `mqtt` role. */
  servesClients: boolean
  draining: boolean
  /**
   * True if the node cannot accept any clients, because it is still loading the routing table or its storage has
   * failed.
   */
  blocked: boolean
  /** The node's disk is nearly full or hangs, so writes that need space fail or may have to wait. */
  diskFull: boolean
  /** The node gets so little CPU time that its links may time out. */
  shortOfCpu?: boolean
  /** The live nodes that this node cannot connect to. */
  failedLinks: ReadonlySet<string>
  /** The ids of the ranges whose replica on this node has halted after an error. */
  halted: ReadonlySet<string>
}

export interface RangeState {
  descriptor: RangeDescriptor
  /** The node that advertises itself as the range's leader, if any. */
  leader: string | null
  /** The range has had no leader for longer than an election takes. */
  stuck: boolean
}

export interface AvailabilityView {
  self: string
  /** The nodes that gossip knows, including this one. A node that is missing here counts as down. */
  nodes: ReadonlyMap<string, NodeView>
  /** The nodes that are registered in the cluster metadata. */
  members: readonly string[]
  /** Returns the name of a node that gossip does not know. */
  nameOf?: ((id: string) => string | null) | undefined
  ranges: readonly RangeState[]
  /** The key spaces for which this node's list of ranges is incomplete, so that some keys belong to no known range. */
  gaps: readonly KeySpaceName[]
}

export interface FailureTolerance {
  /** How many more nodes may fail, whichever they are, before a range loses its quorum. */
  nodeFailures: number
  /** The ranges that are closest to losing their quorum, at most 10. */
  limitedBy: string[]
  /**
   * The number of ranges that have no quorum now. If some of a key space's keys belong to no known range, that counts as
   * one more such range.
   */
  rangesWithoutQuorum: number
  /** Absent if no node has a zone. */
  zones?: ZoneTolerance | undefined
}

/** Maximum ranges or nodes that one report lists by name. */
const LISTED_MAX = 10

/**
 * Scores for a node's access to a range. `rejectsGrowth` means that a full disk rejects the writes that need space. The
 * readiness probe compares nodes by their total score over all ranges with client data.
 */
const ACCESS = { none: 0, rejectsGrowth: 1, full: 2 } as const

interface RatedRange extends RangeState {
  voters: string[]
  /**
   * The nodes that can lead the range: its current leader if that can reach a quorum, and otherwise the voters that
   * could win an election.
   */
  leaders: NodeView[]
}

/**
 * Computes which ranges each node can use, for the readiness probe. A node reports that it is not ready if another node
 * can use more ranges. At least one node stays ready, because nodes that gossip with each other all compute the same
 * result.
 */
export class Availability {
  readonly #view: AvailabilityView
  readonly #self: NodeView
  readonly #ranges: RatedRange[]
  /** The ranges that clients depend on: all except the one that stores cluster metadata. */
  readonly #dataRanges: RatedRange[]
  #ownScore: number | undefined
  #problems: readonly HealthReason[] | undefined

  constructor(view: AvailabilityView) {
    this.#view = view
    this.#self = view.nodes.get(view.self)!
    this.#ranges = view.ranges.map((range) => this.#rate(range))
    this.#dataRanges = this.#ranges.filter(({ descriptor }) => descriptor.service !== 'cluster')
  }

  /**
   * For the readiness probe: returns the reason why clients should connect to another node, or null if this node is as
   * good as any.
   */
  reasonToUseOtherNode(): string | null {
    const own = (this.#ownScore ??= this.#score(this.#self))
    if (own === ACCESS.full * this.#dataRanges.length && this.#view.gaps.length === 0) return null
    const better = [...this.#view.nodes.values()].filter((node) => this.#isAlternative(node) && this.#score(node) > own)
    if (better.length > 0)
      return `Other nodes can reach more of the data, so clients should connect to them: ${this.#list(better.map(({ id }) => id))}`
    if (!this.isCutOff()) return null
    const down = this.#down()
    if (down.every((id) => this.#view.nodes.get(id)?.servesClients === false)) return null
    const silent = [...this.#view.nodes.values()].filter((node) => this.#isSilent(node)).map(({ id }) => id)
    return `This node is cut off from the quorums that clients need: it cannot reach ${this.#list([...down, ...silent])}`
  }

  /**
   * True if the unreachable nodes could serve more clients than the reachable ones. A node cannot tell a crash from a
   * partition, so it assumes that they do.
   *
   * A client needs one range for its routes and one for its session, so this counts the pairs of such ranges whose
   * quorums are on each side. It never holds on both sides, on a side that has most pairs, or because of a single range.
   */
  isCutOff(): boolean {
    const [dist, inbox] = [this.#quorums('dist'), this.#quorums('inbox')]
    return dist.lost * inbox.lost > dist.held * inbox.held
  }

  /**
   * For a node that refuses new clients: names the nodes that accept them and reach as much of the data, or returns null
   * if there is none.
   */
  reasonToUseEqualNode(): string | null {
    const own = (this.#ownScore ??= this.#score(this.#self))
    const equal = [...this.#view.nodes.values()].filter(
      (node) => node !== this.#self && this.#isAlternative(node) && this.#score(node) >= own,
    )
    if (equal.length === 0) return null
    return `Other nodes accept new connections, so clients should connect to them: ${this.#list(equal.map(({ id }) => id))}`
  }

  /** Lists the links and ranges that this node cannot use. */
  problems(): readonly HealthReason[] {
    return (this.#problems ??= this.#findProblems())
  }

  #findProblems(): HealthReason[] {
    const reasons: HealthReason[] = []
    const cut = [...this.#view.nodes.values()].filter((node) => node.up && !isConnected(this.#self, node))
    if (cut.length > 0) {
      const names = this.#list(cut.map(({ id }) => id))
      const starved = (this.#self.shortOfCpu ? [this.#self] : cut).filter(({ shortOfCpu }) => shortOfCpu)
      const dialled = cut.filter(({ id }) => this.#self.failedLinks.has(id))
      if (cut.some(({ failedLinks }) => failedLinks.has(this.#self.id))) dialled.unshift(this.#self)
      const addresses = dialled.slice(0, LISTED_MAX).map(({ rpc, name }) => rpc ?? name)
      const hint =
        starved.length > 0
          ? `too little CPU time on ${this.#list(starved.map(({ id }) => id))}`
          : `check the TCP port at ${addresses.join(', ')} (rpc.port, or rpc.advertise if it is mapped), the rpc.tls certificates and the MTU of the path`
      reasons.push({ part: 'rpc', message: `RPC links with ${names} are down while gossip works: ${hint}` })
    }
    const ranges = this.#ranges.flatMap((range) => {
      const message = this.#problemOf(range)
      return message === null ? [] : [{ part: `range ${range.descriptor.id}`, message }]
    })
    reasons.push(...ranges.slice(0, LISTED_MAX))
    if (ranges.length > LISTED_MAX) {
      const message = `${ranges.length - LISTED_MAX} more ranges are unavailable: \`flockmq ranges\` lists them`
      reasons.push({ part: 'ranges', message })
    }
    for (const keySpace of this.#view.gaps) {
      const down = this.#down()
      const suffix = down.length === 0 ? '' : ` (down: ${this.#list(down)})`
      reasons.push({ part: 'ranges', message: `A range of the ${keySpace} service has no reachable replica${suffix}` })
    }
    return reasons
  }

  hasQuorum(keySpace: KeySpaceName): boolean {
    if (this.#view.gaps.includes(keySpace)) return false
    return this.#ranges.every(({ descriptor, leaders }) => descriptor.service !== keySpace || leaders.length > 0)
  }

  /** Returns the availability that remains if these nodes are down too. */
  without(down: readonly string[]): Availability {
    if (!down.some((id) => this.#view.nodes.get(id)?.up)) return this
    const nodes = new Map(this.#view.nodes)
    for (const [id, node] of nodes) if (down.includes(id)) nodes.set(id, { ...node, up: false })
    return new Availability({ ...this.#view, nodes })
  }

  tolerance(): FailureTolerance {
    const margins = this.#ranges.map((range) => this.#margin(range, new Set()))
    const { failures: nodeFailures, limitedBy } = this.#weakest(margins)
    const rangesWithoutQuorum = margins.filter((margin) => margin < 0).length + this.#view.gaps.length
    const zones = this.#zoneTolerance()
    return { nodeFailures, limitedBy, rangesWithoutQuorum, ...(zones !== null && { zones }) }
  }

  #zoneTolerance(): ZoneTolerance | null {
    const nodes = [...this.#view.nodes.values()]
    const count = new Set(nodes.flatMap(({ zone }) => zone ?? [])).size
    if (count === 0) return null
    const voters = new Set(this.#ranges.flatMap((range) => range.voters))
    const unzoned = nodes.filter(({ id, up, zone }) => up && zone === null && voters.has(id)).map(({ name }) => name)
    const weakest = this.#weakest(this.#ranges.map((range) => this.#zoneMargin(range)))
    return { count, ...weakest, nodesWithoutZone: unzoned.sort().slice(0, LISTED_MAX) }
  }

  /** Given the margin of each range, returns the failures that the cluster tolerates, and the ranges that limit them. */
  #weakest(margins: readonly number[]): { failures: number; limitedBy: string[] } {
    const least = margins.reduce((min, margin) => Math.min(min, margin), this.#view.gaps.length > 0 ? -1 : Infinity)
    const limiting = this.#ranges.filter((_, at) => margins[at] === least).map(({ descriptor }) => descriptor.id)
    return { failures: Math.max(0, least), limitedBy: limiting.sort().slice(0, LISTED_MAX) }
  }

  /** Lists the ranges (at most 10) that lose their quorum if this node, all draining nodes and `reserved` stop. */
  rangesNeedingSelf(reserved: readonly string[] = []): string[] {
    const { nodes, self } = this.#view
    const stopped = new Set([
      self,
      ...reserved,
      ...[...nodes.values()].filter(({ draining }) => draining).map(({ id }) => id),
    ])
    const needing = this.#ranges.filter((range) => range.voters.includes(self) && this.#margin(range, stopped) < 0)
    return needing
      .map(({ descriptor }) => descriptor.id)
      .sort()
      .slice(0, LISTED_MAX)
  }

  #rate(range: RangeState): RatedRange {
    const { descriptor, leader } = range
    const voters = descriptor.replicas.filter(({ role }) => role === 'voter').map(({ store }) => store)
    const working = this.#working(descriptor.id, voters)
    const canLead = (node: NodeView) => working.filter((other) => isConnected(node, other)).length >= quorumOf(voters)
    const current = working.find(({ id }) => id === leader)
    const leaders = current !== undefined && canLead(current) ? [current] : working.filter(canLead)
    return { ...range, voters, leaders }
  }

  #working(range: string, voters: readonly string[]): NodeView[] {
    return voters.flatMap((id) => {
      const node = this.#view.nodes.get(id)
      return node?.up === true && !node.halted.has(range) ? [node] : []
    })
  }

  /**
   * Assumes that the nodes in `stopped` are down, and returns how many more voters the range could then lose without
   * losing its quorum. Returns -1 if it would already have no quorum.
   */
  #margin({ descriptor, voters, leaders }: RatedRange, stopped: ReadonlySet<string>): number {
    const working = this.#working(descriptor.id, voters).filter(({ id }) => !stopped.has(id))
    const followers = leaders.map((leader) => working.filter((node) => isConnected(leader, node)).length)
    return Math.max(-1, Math.max(0, ...followers) - quorumOf(voters))
  }

  /** Returns how many zones the range can lose without losing its quorum, or -1 if it has no quorum. */
  #zoneMargin({ descriptor, voters, leaders }: RatedRange): number {
    const working = this.#working(descriptor.id, voters)
    const reached = leaders.map((leader) => working.filter((node) => isConnected(leader, node)))
    return Math.max(-1, ...reached.map((nodes) => zonesToSpare(nodes, quorumOf(voters))))
  }

  #access(node: NodeView, { descriptor, leaders }: RatedRange): number {
    // A node needs a working local replica of each range that stores subscriptions (`dist`), because it looks up a
    // publish's subscribers locally. For other ranges, it only needs to reach the leader.
    if (descriptor.service === 'dist' && node.halted.has(descriptor.id)) return ACCESS.none
    const reached = leaders.filter((leader) => isConnected(node, leader))
    if (reached.length === 0) return ACCESS.none
    return node.diskFull || reached.every(({ diskFull }) => diskFull) ? ACCESS.rejectsGrowth : ACCESS.full
  }

  #score(node: NodeView): number {
    return this.#dataRanges.reduce((sum, range) => sum + this.#access(node, range), 0)
  }

  #isAlternative(node: NodeView): boolean {
    return node.up && !node.draining && !node.blocked && (node.servesClients || !this.#self.servesClients)
  }

  /** Counts a key space's ranges by whether a majority of their voters is reachable. Unknown ranges count as one. */
  #quorums(keySpace: KeySpaceName): { held: number; lost: number } {
    const { nodes, gaps } = this.#view
    const side = new Set([...nodes.values()].filter((node) => node.up && !this.#isSilent(node)).map(({ id }) => id))
    const ranges = this.#ranges.filter(({ descriptor }) => descriptor.service === keySpace)
    const held = ranges.filter(({ descriptor }) => hasMajority(descriptor, side)).length
    return { held, lost: ranges.length - held + Number(gaps.includes(keySpace)) }
  }

  /**
   * True if the link to a live node has failed, and no gossip from that node confirms it. It is then probably beyond a
   * partition. Gossip alone would show that late, because an isolated node probes ever more slowly.
   */
  #isSilent({ id, up, failedLinks }: NodeView): boolean {
    return up && this.#self.failedLinks.has(id) && !failedLinks.has(this.#self.id)
  }

  #down(): string[] {
    const { nodes, members } = this.#view
    const all = new Set([...nodes.keys(), ...members, ...this.#ranges.flatMap(({ voters }) => voters)])
    return [...all].filter((id) => nodes.get(id)?.up !== true)
  }

  #problemOf({ descriptor: { id }, voters, leader, leaders, stuck }: RatedRange): string | null {
    if (leaders.some((node) => isConnected(this.#self, node))) {
      return stuck ? `Range ${id} has no leader (voters: ${this.#list(voters)})` : null
    }
    if (leaders.some((node) => node.id === leader)) {
      return `Range ${id} is unavailable on this node: no RPC link with its leader ${this.#list([leader!])}`
    }
    const faults = new Map<string, string[]>()
    let reachable = 0
    for (const voter of voters) {
      const fault = this.#faultOf(id, voter)
      if (fault === null) reachable++
      else faults.set(fault, [...(faults.get(fault) ?? []), voter])
    }
    if (reachable >= quorumOf(voters)) {
      return `Range ${id} has no quorum: its voters cannot reach each other (${this.#list(voters)})`
    }
    const details = Array.from(faults, ([fault, ids]) => `${fault}: ${this.#list(ids)}`).join('; ')
    return `Range ${id} has no quorum: ${reachable} of ${voters.length} voters reachable (${details})`
  }

  #faultOf(range: string, voter: string): string | null {
    const node = this.#view.nodes.get(voter)
    if (node?.up !== true) return 'down'
    if (node.halted.has(range)) return 'halted'
    return isConnected(this.#self, node) ? null : 'no RPC link'
  }

  #list(ids: readonly string[]): string {
    const { nodes, nameOf } = this.#view
    // A worker that gossip does not know has the name of its node.
    const names = [...new Set(ids.map((id) => nodes.get(id)?.name ?? nameOf?.(id) ?? id))].sort()
    const rest = names.length > LISTED_MAX ? ` and ${names.length - LISTED_MAX} more` : ''
    return names.slice(0, LISTED_MAX).join(', ') + rest
  }
}

/**
 * Whether each of two nodes can connect to the other. A node sends only over connections that it opened itself, so Raft
 * and lease renewals need both directions to work.
 */
function isConnected(a: NodeView, b: NodeView): boolean {
  return !a.failedLinks.has(b.id) && !b.failedLinks.has(a.id)
}

/** Returns how many zones may fail, the largest first, while a quorum of `voters` with a known zone remains. */
function zonesToSpare(voters: readonly NodeView[], quorum: number): number {
  const zones = voters.flatMap(({ zone }) => zone ?? [])
  const sizes = [...new Set(zones)].map((zone) => zones.filter((other) => other === zone).length)
  let remaining = zones.length
  let spare = 0
  for (const size of sizes.sort((a, b) => b - a)) {
    remaining -= size
    if (remaining >= quorum) spare++
  }
  return spare
}

function quorumOf(voters: readonly string[]): number {
  return Math.floor(voters.length / 2) + 1
}

/**
 * True if a majority of the range's voters is reachable.
 * @param near the ids of the reachable nodes, including this one
 */
export function hasMajority({ replicas }: Pick<RangeDescriptor, 'replicas'>, near: ReadonlySet<string>): boolean {
  const voters = replicas.filter(({ role }) => role === 'voter')
  return voters.length === 0 || voters.filter(({ store }) => near.has(store)).length > voters.length / 2
}
