import { ACK_LATENCY_BOUNDS } from '../../mqtt/index.ts'
import type { Sample } from '../../rpc/generated/monitor.ts'
import { SAMPLE_FIELDS, type SampleField, STORED_FIELDS } from '../../telemetry/history.ts'

/** The cluster's traffic over time. Each array has one entry per sampling interval (slot). */
export interface MergedHistory extends Record<SampleField, number[]> {
  slots: number[]
  /**
   * Quantiles of the acknowledgement latency in ms, per sampling interval. Null for an interval in which no publish was
   * acknowledged.
   */
  latencyP50: (number | null)[]
  latencyP99: (number | null)[]
  drops: { reason: string; rates: number[] }[]
}

/**
 * Adds up the traffic history of all nodes. Time is divided into numbered sampling intervals (slots), and the result
 * covers `fromSlot` to `toSlot`. The newest slot is omitted until all nodes have reported it, because a partial sum
 * would look like a drop in traffic.
 */
export function mergeHistories(nodes: readonly (readonly Sample[])[], fromSlot: number, toSlot: number): MergedHistory {
  const bySlot = new Map<number, Sample[]>()
  for (const sample of nodes.flat()) {
    if (sample.slot < fromSlot || sample.slot > toSlot) continue
    bySlot.set(sample.slot, [...(bySlot.get(sample.slot) ?? []), sample])
  }
  const slots = [...bySlot.keys()].sort((a, b) => a - b)
  const newest = slots.at(-1) ?? 0
  if (nodes.some((samples) => samples.at(-1)?.slot === newest - 1)) slots.pop()

  const groups = slots.map((slot) => bySlot.get(slot)!)
  const column = (value: (sample: Sample) => number) => groups.map((group) => rounded(sum(group.map(value))))
  const columns = Object.fromEntries(SAMPLE_FIELDS.map((name) => [name, column((sample) => sample[name])]))
  // A node that fails or restarts loses its samples, and a range has no leader during an election. The sum over leaders
  // then lacks data that is still stored. The replicas on any one node are a lower bound, and the total if it has all.
  for (const [at, name] of STORED_FIELDS.entries()) {
    columns[name] = columns[name]!.map((led, i) =>
      Math.max(led, ...groups[i]!.map(({ replicas }) => replicas[at] ?? 0)),
    )
  }
  const histograms = groups.map((group) =>
    Array.from({ length: ACK_LATENCY_BOUNDS.length + 1 }, (_, i) => sum(group.map(({ latency }) => latency[i] ?? 0))),
  )
  const reasons = new Set(groups.flat().flatMap(({ drops }) => Object.keys(drops)))
  return {
    slots,
    ...(columns as Record<SampleField, number[]>),
    latencyP50: histograms.map((buckets) => quantileMs(buckets, 0.5)),
    latencyP99: histograms.map((buckets) => quantileMs(buckets, 0.99)),
    drops: [...reasons].sort().map((reason) => ({ reason, rates: column(({ drops }) => drops[reason] ?? 0) })),
  }
}

/**
 * Estimates a latency quantile from histogram buckets. It interpolates linearly within a bucket, as Prometheus does.
 * Latencies above the highest bucket bound count as that bound.
 */
function quantileMs(buckets: readonly number[], quantile: number): number | null {
  let rank = sum(buckets) * quantile
  if (!(rank > 0)) return null
  for (const [i, upper] of ACK_LATENCY_BOUNDS.entries()) {
    const lower = ACK_LATENCY_BOUNDS[i - 1] ?? 0
    if (rank <= buckets[i]!) return rounded((lower + ((upper - lower) * rank) / buckets[i]!) * 1_000)
    rank -= buckets[i]!
  }
  return ACK_LATENCY_BOUNDS.at(-1)! * 1_000
}

function sum(values: readonly number[]): number {
  return values.reduce((total, value) => total + value, 0)
}

function rounded(value: number): number {
  return Math.round(value * 100) / 100
}
