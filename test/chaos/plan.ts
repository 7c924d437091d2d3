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

/** Plans the faults of a round. The same seed and round always give the same plan. */
export function planRound(seed: number, round: number, { nodes, ms, powers }: RoundOptions): Round {
  const random = seededRandom(Math.imul(seed, 7_919) + round)
  const faults: Round = []
  for (let atMs = 500 + random.below(2_000); atMs < ms; atMs += 500 + skewed(random, 9_000)) {
    faults.push({ atMs, forMs: 200 + skewed(random, LONGEST_MS), deed: draw(random, nodes, powers) })
  }
  return faults
}

export interface RoundOptions {
  nodes: number
  /** Length of the period in which faults start. */
  ms: number
  powers: NetworkCapabilities
}

function draw(random: Random, nodes: number, { cuts, slows }: NetworkCapabilities): FaultAction {
  const kinds: FaultAction['kind'][] = ['kill', 'kill', 'stop', 'restart']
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
  if (deed.kind === 'cut' || deed.kind === 'slow') {
    const ways = deed.ways.map(({ from, to }) => `${nodeName(from)}>${nodeName(to)}`).join(' ')
    const how = deed.kind === 'slow' ? ` by ${deed.delayMs} ms, loss ${deed.lossPercent} %` : ''
    return `${deed.kind} ${ways}${how}`
  }
  return `${deed.kind} ${deed.nodes.map(nodeName).join(' ')}`
}
