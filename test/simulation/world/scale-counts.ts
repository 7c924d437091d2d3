import type { MetricSink } from '../../../src/base/metrics.ts'
import type { Node } from './node.ts'
import type { BrokerWorld } from './world.ts'

const ACTIONS = ['split', 'merge', 'change', 'transfer'] as const

/** The work of a whole cluster. */
export interface Counts {
  /** RPC frames sent. */
  frames: number
  /** Raft entries committed. Each counts once, however many replicas store it. */
  entries: number
  /** Syncs of all disks. */
  syncs: number
  /** Simulated CPU time of all nodes, in ms. */
  cpuMs: number
}

/** Counts the work and the balancer actions of a cluster whose nodes all keep running. */
export class ScaleCounts {
  /** The divisions of a group, and the splits, merges, replica changes and leadership transfers that were started, in order. */
  readonly actions: string[] = []
  readonly #it: BrokerWorld
  /** The commit index of each range, including the ranges that were merged away. */
  readonly #commits = new Map<string, number>()

  constructor(it: BrokerWorld) {
    this.#it = it
    for (const { node } of it.up) this.#watch(node!)
  }

  /** Returns a function that returns the work done since this call. */
  begin(): () => Counts {
    const before = this.#totals()
    return () => combine(this.#totals(), (total, name) => total - before[name])
  }

  #totals(): Counts {
    const totals = { frames: 0, entries: 0, syncs: 0, cpuMs: 0 }
    for (const { node, budget, process } of this.#it.up) {
      totals.frames += framesSentBy(node!)
      totals.syncs += budget!.syncs
      totals.cpuMs += process.loop!.busyMs
      for (const { descriptor, commit } of node!.ranges.store.ranges()) {
        this.#commits.set(descriptor.id, Math.max(commit, this.#commits.get(descriptor.id) ?? 0))
      }
    }
    for (const commit of this.#commits.values()) totals.entries += commit
    return totals
  }

  #watch({ ranges: { store }, dataPlane, machine }: Node): void {
    const note = (what: string) =>
      this.actions.push(`${(this.#it.world.elapsedMs / 1_000).toFixed(1)} s: ${machine.name}: ${what}`)
    const { divider } = dataPlane.parts.inbox
    const divide = divider.divide.bind(divider)
    divider.divide = (name, depth) => {
      note(`divide at depth ${depth}`)
      return divide(name, depth)
    }
    for (const action of ACTIONS) {
      const perform = store[action].bind(store) as (...args: unknown[]) => Promise<void>
      store[action] = (...args: unknown[]) => {
        note(`${action} ${args[0]}`)
        return perform(...args)
      }
    }
  }
}

/** Returns the work for each of `units` messages, arrivals or seconds. */
export function per(counts: Counts, units: number): Counts {
  return combine(counts, (count) => count / units)
}

function combine(counts: Counts, map: (count: number, name: keyof Counts) => number): Counts {
  const result = { ...counts }
  for (const name of Object.keys(counts) as (keyof Counts)[]) result[name] = map(counts[name], name)
  return result
}

function framesSentBy({ peers }: Node): number {
  let frames = 0
  const sink: MetricSink = {
    counter: (name, _help, value) => {
      if (name === 'flockmq_rpc_frames_sent_total') frames += value
    },
    gauge: () => {},
    histogram: () => {},
  }
  peers.collect(sink)
  return frames
}
