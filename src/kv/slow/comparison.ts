import { AWAITED_MS, CORES_RATIO, LATE_MS, ROUND_TRIP_RATIO, SYNC_RATIO } from './limits.ts'
import { lowerMedian, type Speed, upperMedian } from './meter.ts'
import type { Cause, Finding, SpeedReport } from './report.ts'

export interface ComparisonInput {
  self: string
  speed: Speed
  /** The cause for which this node is demoted, or null. */
  demotedFor: Cause | null
  /** The clients of this node, or null if it has no `mqtt` role. */
  connections: number | null
  /** The other live nodes, each with its report if it has published one. */
  peers: ReadonlyMap<string, SpeedReport | null>
}

/** What a node concludes from comparing itself with its peers at one moment. */
export interface Comparison {
  /** Null unless this node is far worse than a healthy majority. */
  finding: Finding | null
  /** Whether the demoted nodes are still a minority. If several demote themselves at once, the lowest ids stay. */
  isInMinority: boolean
  /** Whether the healthy nodes wait long for this node's responses. */
  isAwaited: boolean
  /** Whether a healthy node is ready for clients, or this node serves none. */
  hasSubstitute: boolean
  /** Whether the healthy nodes have the connections and the CPU time to take this node's clients. */
  restCanCarry: boolean
}

type Witness = SpeedReport & { id: string }

export function compare(input: ComparisonInput): Comparison {
  const { self, speed, connections, peers } = input
  const witnesses = [...peers].flatMap(([id, report]): Witness[] =>
    report?.stage === 'healthy' ? [{ id, ...report }] : [],
  )
  const isMajority = (count: number): boolean => count > (peers.size + 1) / 2
  const undemoted = [...peers].filter(([id, report]) => (report?.stage ?? 'healthy') === 'healthy' || id > self)
  const usualMs = usualRoundTripMs(witnesses)
  // A witness without a round trip has no working link to this node.
  const awaitedMs = upperMedian(witnesses.map(({ roundTripMs }) => roundTripMs[self] ?? Number.POSITIVE_INFINITY)) ?? 0
  const substitutes = witnesses.filter(({ spareConnections }) => spareConnections !== null)
  const spare = (amountOf: (witness: Witness) => number): number =>
    substitutes.reduce((sum, witness) => sum + amountOf(witness), 0)
  return {
    finding: isMajority(witnesses.length) ? findingOf(input, witnesses, usualMs, awaitedMs) : null,
    isInMinority: isMajority(undemoted.length),
    isAwaited: usualMs !== null && awaitedMs >= Math.max(AWAITED_MS, ROUND_TRIP_RATIO * usualMs),
    hasSubstitute: connections === null || substitutes.length > 0,
    restCanCarry:
      connections === null ||
      (spare(({ spareConnections }) => spareConnections!) > connections &&
        spare(({ busy, cores }) => (1 - busy) * cores) >= speed.busy * speed.cores),
  }
}

function findingOf(
  { speed, demotedFor }: ComparisonInput,
  witnesses: readonly Witness[],
  usualMs: number | null,
  awaitedMs: number,
): Finding | null {
  // A demotion takes the node's work away. It must not return merely because it is idle then.
  const isShortOfCpu = speed.symptom === 'cpu' || (demotedFor === 'cpu' && speed.hasFewCores)
  const cpu = isShortOfCpu ? cpuFinding(speed.cores, lowerMedian(witnesses.map(({ cores }) => cores))!) : null
  if (cpu !== null) return cpu
  if (usualMs !== null && Math.min(speed.networkMs, awaitedMs) >= Math.max(LATE_MS, ROUND_TRIP_RATIO * usualMs)) {
    const detail = `its round trips take up to ${speed.networkMs} ms, and those between its peers ${usualMs} ms`
    return { cause: 'network', detail }
  }
  const usualSyncMs = upperMedian(witnesses.flatMap(({ syncMs }) => syncMs ?? []))
  if (speed.hasSlowSyncs && usualSyncMs !== null && speed.syncMs! >= SYNC_RATIO * usualSyncMs) {
    return { cause: 'disk', detail: `its syncs take ${speed.syncMs} ms, and those of its peers ${usualSyncMs} ms` }
  }
  return null
}

/**
 * Whether more round trips could lead to a finding. A late one stands out only if the healthy links are much faster, and
 * those are at least a third of all. In an equally loaded cluster, probes would only add to the load.
 */
export function needsProbes(reports: readonly SpeedReport[]): boolean {
  if (reports.some(({ symptom }) => symptom === 'cpu')) return true
  if (!reports.some(({ symptom }) => symptom === 'network')) return false
  const linksMs = reports.flatMap(({ roundTripMs }) => Object.values(roundTripMs)).sort((a, b) => a - b)
  return (linksMs[Math.ceil(linksMs.length / 3) - 1] ?? 0) * ROUND_TRIP_RATIO <= LATE_MS
}

/** Compares the cores of a node that is short of CPU with those of its peers. */
export function cpuFinding(cores: number, usualCores: number): Finding | null {
  if (usualCores < CORES_RATIO * cores) return null
  return { cause: 'cpu', detail: `it gets ${cores} of a core, and its peers ${usualCores}` }
}

/** Returns the median round trip between two witnesses, in the slower direction, or null if none is known. */
function usualRoundTripMs(witnesses: readonly Witness[]): number | null {
  const pairs = witnesses.flatMap((a, index) =>
    witnesses
      .slice(index + 1)
      .map((b) => Math.max(a.roundTripMs[b.id] ?? Number.NaN, b.roundTripMs[a.id] ?? Number.NaN)),
  )
  return lowerMedian(pairs.filter((ms) => !Number.isNaN(ms)))
}

/**
 * Finds the nodes that should not lead, because another node reaches more of the nodes that serve clients. Returns the
 * nodes that each of them cannot reach.
 *
 * Nodes notice a failure at different times, and must not pass their leaderships around meanwhile. A link therefore counts
 * against a node only if both of its ends report it, and against the better node if either does.
 */
export function poorlyLinked(
  failedLinks: ReadonlyMap<string, readonly string[]>,
  servesClients: (id: string) => boolean,
): Map<string, string[]> {
  const nodes = [...failedLinks.keys()]
  const reportsOf = (a: string, b: string): number =>
    Number(failedLinks.get(a)!.includes(b)) + Number(failedLinks.get(b)!.includes(a))
  const missedBy = (id: string, reportsMin: number): string[] =>
    nodes.filter((other) => reportsOf(id, other) >= reportsMin && servesClients(other))
  const fewest = Math.min(...nodes.map((id) => missedBy(id, 1).length))
  return new Map(nodes.map((id) => [id, missedBy(id, 2)] as const).filter(([, missed]) => missed.length > fewest))
}
