import { type Random, seededRandom } from '../../src/base/clock.ts'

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
 * some of it.
 */
export type FaultAction =
  | { kind: 'kill' | 'restart' | 'stop'; nodes: number[] }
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
}

/** Sorted by `atMs`. */
export type Round = Fault[]

/** Maximum duration of a fault. */
const LONGEST_MS = 14_000
const STORM_MS_MAX = 3_000
const SYNC_MS_MAX = 8_000

/** Plans the faults of a round. The same seed and round always give the same plan. */
export function planRound(seed: number, round: number, options: RoundOptions): Round {
  const { nodes, ms, powers } = options
  const random = seededRandom(Math.imul(seed, 7_919) + round)
  const faults: Round = []
  for (let atMs = 500 + random.below(2_000); atMs < ms; atMs += 500 + skewed(random, 9_000)) {
    faults.push({ atMs, forMs: 200 + skewed(random, LONGEST_MS), deed: draw(random, nodes, powers) })
  }
  return [...faults, ...planOverloads(random, options)].sort((a, b) => a.atMs - b.atMs)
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
}

function draw(random: Random, nodes: number, { cuts, slows }: NetworkCapabilities): FaultAction {
  const kinds: Exclude<FaultAction, Overload>['kind'][] = ['kill', 'kill', 'stop', 'restart']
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
  if (deed.kind === 'cut' || deed.kind === 'slow') {
    const ways = deed.ways.map(({ from, to }) => `${nodeName(from)}>${nodeName(to)}`).join(' ')
    const how = deed.kind === 'slow' ? ` by ${deed.delayMs} ms, loss ${deed.lossPercent} %` : ''
    return `${deed.kind} ${ways}${how}`
  }
  return `${deed.kind} ${deed.nodes.map(nodeName).join(' ')}`
}
