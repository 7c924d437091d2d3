import { cpuFinding } from './comparison.ts'
import { DEMOTE_MS, HELPLESS_CORES, LATE_MS, QUIET_MS } from './limits.ts'
import type { Speed } from './meter.ts'
import type { Finding, SpeedReport } from './report.ts'

interface Starved {
  cores: number
  sinceMs: number
  /** When gossip last counted the peer as live. */
  liveMs: number
}

/**
 * Remembers the peers that have reported almost no CPU time. Such a node takes seconds for each step, is declared dead
 * again and again, and loses its report each time. It cannot announce its own demotion, so its peers name it.
 */
export class StarvedPeers {
  readonly #peers = new Map<string, Starved>()
  #findings: ReadonlyMap<string, Finding> = new Map()

  /** The peers that have been starved for long enough, and far more than this node. */
  get findings(): ReadonlyMap<string, Finding> {
    return this.#findings
  }

  has(peer: string): boolean {
    return this.#peers.has(peer)
  }

  get isEmpty(): boolean {
    return this.#peers.size === 0
  }

  reported(peer: string, { symptom, cores }: SpeedReport, nowMs: number): void {
    if (symptom !== 'cpu' || cores > HELPLESS_CORES) this.#peers.delete(peer)
    else this.#peers.set(peer, { cores, sinceMs: this.#peers.get(peer)?.sinceMs ?? nowMs, liveMs: nowMs })
  }

  /** @param live the other live nodes, each with its report if it has one */
  step(own: Pick<Speed, 'cores' | 'roundTripMs'>, live: ReadonlyMap<string, SpeedReport | null>, nowMs: number): void {
    const findings = new Map<string, Finding>()
    for (const [peer, starved] of this.#peers) {
      if (live.has(peer)) starved.liveMs = nowMs
      const hasRecovered = live.get(peer) === null && (own.roundTripMs[peer] ?? LATE_MS) < LATE_MS
      const finding = cpuFinding(starved.cores, own.cores)
      if (hasRecovered || nowMs - starved.liveMs >= QUIET_MS) this.#peers.delete(peer)
      else if (finding !== null && nowMs - starved.sinceMs >= DEMOTE_MS) findings.set(peer, finding)
    }
    const nodes = new Set([...live.keys(), ...this.#peers.keys()]).size + 1
    this.#findings = findings.size < nodes / 2 ? findings : new Map()
  }

  clear(): void {
    this.#peers.clear()
    this.#findings = new Map()
  }
}
