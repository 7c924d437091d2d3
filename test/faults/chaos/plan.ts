import { type Random, seededRandom } from '../../../src/base/time/clock.ts'

/** The network faults that this machine supports. Loopback links cannot be cut. */
export interface NetworkCapabilities {
  /** Links may be cut. */
  cuts: boolean
  /** Links may be slow and lossy. */
  slows: boolean
}

/** One direction of a link: what `from` sends to `to`. */
export interface DirectedLink {
  from: number
  to: number
}

/**
 * A fault to inject. `kill`: SIGKILL, then a restart on the same data directory. `restart`: the same with SIGTERM.
 * `stop`: SIGSTOP, then SIGCONT. `cut`: the links silently drop all traffic. `slow`: the links delay traffic and lose
 * some of it. `throttle`: the nodes' main processes get only a share of a core.
 */
export type FaultAction =
  | { kind: 'kill' | 'restart' | 'stop'; nodes: number[] }
  | { kind: 'throttle'; nodes: number[]; cores: number }
  | { kind: 'cut'; ways: DirectedLink[] }
  | { kind: 'slow'; ways: DirectedLink[]; delayMs: number; lossPercent: number }
  | Overload

/**
 * A fault that only slows the cluster, and therefore excuses no violation. `storm`: short-lived devices arrive together,
 * within the duration of the fault. `slow-disk`: each sync on these nodes' disks is delayed.
 */
export type Overload = { kind: 'storm'; devices: number } | { kind: 'slow-disk'; disks: number[]; delayMs: number }

export function isOverload(deed: FaultAction): deed is Overload {
  return deed.kind === 'storm' || deed.kind === 'slow-disk'
}

export interface Fault {
  /** Start time, relative to the start of the round. */
  atMs: number
  /** Duration until the fault is repaired. */
  forMs: number
  deed: FaultAction
  /** The node that the fault must get demoted. Only the first fault of a round can have it. The others follow its repair. */
  demotes?: number
}

/** Sorted by `atMs`. */
export type Round = Fault[]

/** Maximum duration of a fault. */
const LONGEST_MS = 14_000
const STORM_MS_MAX = 3_000
const SYNC_MS_MAX = 8_000
/** A slow node stays slow for at least this long, which is enough to demote it and to evict its clients. */
const SLOW_NODE_MS = 32_000

/** Plans the faults of a round. The same seed and round always give the same plan. */
export function planRound(seed: number, round: number, options: RoundOptions): Round {
  const { nodes, ms, powers, slowNodeEvery } = options
  if (slowNodeEvery !== undefined && round % slowNodeEvery === 0)
    return planSlowNode(seed, round / slowNodeEvery, options)
  const random = seededRandom(Math.imul(seed, 7_919) + round)
  const faults: Round = []
  for (let atMs = 500 + random.below(2_000); atMs < ms; atMs += 500 + skewed(random, 9_000)) {
    faults.push({ atMs, forMs: 200 + skewed(random, LONGEST_MS), deed: draw(random, nodes, powers) })
  }
  return [...faults, ...planOverloads(random, options)].sort((a, b) => a.atMs - b.atMs)
}

/**
 * Plans a round in which one node is slow. It has no other fault, because only a healthy majority demotes a node. The
 * nodes and the kinds of slowness take turns.
 */
function planSlowNode(seed: number, turn: number, { nodes, powers, slowDisks, throttles }: RoundOptions): Round {
  const visit = Math.floor((turn - 1) / nodes)
  const node = (seed + turn) % nodes
  const ways = Array.from({ length: nodes }, (_, other) => (other === node ? [] : bothWays(node, other))).flat()
  // A node is compared with its peers. Where the nodes saturate one machine, a delay of 150 ms does not stand out.
  const offered: [isPossible: boolean | undefined, FaultAction][] = [
    [powers.slows, { kind: 'slow', ways, delayMs: 400, lossPercent: 0 }],
    [throttles, { kind: 'throttle', nodes: [node], cores: 0.1 }],
    [powers.slows, { kind: 'slow', ways, delayMs: 300, lossPercent: 15 }],
    [powers.cuts, { kind: 'cut', ways: bothWays(node, (node + 1) % nodes) }],
    [throttles, { kind: 'throttle', nodes: [node], cores: 0.02 }],
    [slowDisks, { kind: 'slow-disk', disks: [node], delayMs: 300 }],
  ]
  const deeds = offered.flatMap(([isPossible, deed]) => (isPossible ? [deed] : []))
  if (deeds.length === 0) return []
  const slow: Fault = { atMs: 1_000, forMs: SLOW_NODE_MS, deed: deeds[(seed + turn - 2 + visit) % deeds.length]! }
  // Two nodes cannot tell which of them is the slow one.
  if (nodes >= 3) slow.demotes = node
  // Each relapse doubles a node's quiet period. A restart at every second visit ends that, and tests a stop while demoted.
  const restart: Fault = { atMs: 2_000 + SLOW_NODE_MS, forMs: 500, deed: { kind: 'restart', nodes: [node] } }
  return visit % 2 === 0 ? [slow] : [slow, restart]
}

function bothWays(one: number, other: number): DirectedLink[] {
  return [
    { from: one, to: other },
    { from: other, to: one },
  ]
}

/** Plans one storm and two slow disks. They are drawn last, so leaving them out does not change the other faults. */
function planOverloads(random: Random, { nodes, ms, storm = 0, slowDisks = false }: RoundOptions): Round {
  const storms: Round = [
    { atMs: random.below(ms), forMs: skewed(random, STORM_MS_MAX), deed: { kind: 'storm', devices: storm } },
  ]
  const disks: Round = Array.from({ length: 2 }, () => ({
    atMs: random.below(ms),
    forMs: 1_000 + random.below(LONGEST_MS - 1_000),
    deed: { kind: 'slow-disk', disks: drawNodes(random, nodes, 3), delayMs: 50 + skewed(random, SYNC_MS_MAX - 50) },
  }))
  return [...(storm > 0 ? storms : []), ...(slowDisks ? disks : [])]
}

export interface RoundOptions {
  nodes: number
  /** Length of the period in which faults start. */
  ms: number
  powers: NetworkCapabilities
  /** The number of devices in the round's storm. Default 0. */
  storm?: number
  /** Whether disks may be slow. Default false. */
  slowDisks?: boolean
  /** Whether the CPU time of a node may be limited. Default false. */
  throttles?: boolean
  /** Each round whose number is a multiple of this has a slow node instead of random faults. Default: none. */
  slowNodeEvery?: number
}

function draw(random: Random, nodes: number, { cuts, slows }: NetworkCapabilities): FaultAction {
  const kinds: Exclude<Exclude<FaultAction, Overload>['kind'], 'throttle'>[] = ['kill', 'kill', 'stop', 'restart']
  if (cuts) kinds.push('cut', 'cut', 'cut')
  if (slows) kinds.push('slow', 'slow')
  const kind = kinds[random.below(kinds.length)]!
  switch (kind) {
    case 'cut':
      return { kind, ways: drawCut(random, nodes) }
    case 'slow':
      return { kind, ways: drawCut(random, nodes), delayMs: skewed(random, 400), lossPercent: skewed(random, 30) }
    default:
      return { kind, nodes: drawNodes(random, nodes, kind === 'kill' ? 12 : 1_000) }
  }
}

/** Picks one node or, occasionally, all of them. */
function drawNodes(random: Random, nodes: number, allOnceIn: number): number[] {
  const all = Array.from({ length: nodes }, (_, i) => i)
  return random.below(allOnceIn) === 0 ? all : [random.below(nodes)]
}

/** Picks the links to cut: all links of one node or a single link, in one or both directions. */
function drawCut(random: Random, nodes: number): DirectedLink[] {
  const one = random.below(nodes)
  const others = Array.from({ length: nodes }, (_, i) => i).filter((i) => i !== one)
  const to = random.below(2) === 0 ? others : [others[random.below(others.length)]!]
  const out = to.map((other) => ({ from: one, to: other }))
  const back = to.map((other) => ({ from: other, to: one }))
  return [[...out, ...back], out, back][[0, 0, 1, 2][random.below(4)]!]!
}

/** An integer from 0 to `max`, mostly a small one. */
function skewed(random: Random, max: number): number {
  return Math.floor(random.float() ** 2 * (max + 1))
}

export function nodeName(index: number): string {
  return `n${index + 1}`
}

export function describeFault({ atMs, forMs, deed }: Fault): string {
  return `${(atMs / 1_000).toFixed(1)} s, for ${(forMs / 1_000).toFixed(1)} s: ${describeFaultAction(deed)}`
}

export function describeFaultAction(deed: FaultAction): string {
  if (deed.kind === 'storm') return `storm of ${deed.devices} devices`
  if (deed.kind === 'slow-disk') return `slow disk ${deed.disks.map(nodeName).join(' ')} by ${deed.delayMs} ms`
  if (deed.kind === 'throttle') return `throttle ${deed.nodes.map(nodeName).join(' ')} to ${deed.cores} cores`
  if (deed.kind === 'cut' || deed.kind === 'slow') {
    const ways = deed.ways.map(({ from, to }) => `${nodeName(from)}>${nodeName(to)}`).join(' ')
    const how = deed.kind === 'slow' ? ` by ${deed.delayMs} ms, loss ${deed.lossPercent} %` : ''
    return `${deed.kind} ${ways}${how}`
  }
  return `${deed.kind} ${deed.nodes.map(nodeName).join(' ')}`
}
