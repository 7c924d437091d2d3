import type { LocalCluster, LocalClusterNode } from '../../harness/brokers/local-cluster.ts'

const SCRAPE_MS_MAX = 10_000

export interface ClusterEvents {
  /** The sum over the ranges of the rise of the Raft term. */
  elections: number
  /** Times that a node began to suspect another. */
  suspicions: number
  fences: number
}

/** Counts elections, suspicions and fences from the nodes' metrics, across restarts of the nodes. */
export class ClusterWatcher {
  readonly #cluster: LocalCluster
  /** The highest term that was seen of each range. */
  readonly #terms = new Map<string, number>()
  /** The last counters of each process, by process id. */
  readonly #counters = new Map<number, { suspicions: number; fences: number }>()
  #elections = 0

  constructor(cluster: LocalCluster) {
    this.#cluster = cluster
  }

  /** Scrapes the running nodes, and returns the totals. A node that does not respond keeps its last values. */
  async read(): Promise<ClusterEvents> {
    await Promise.all(this.#cluster.running.map((node) => this.#scrape(node).catch(() => {})))
    const events = { elections: this.#elections, suspicions: 0, fences: 0 }
    for (const { suspicions, fences } of this.#counters.values()) {
      events.suspicions += suspicions
      events.fences += fences
    }
    return events
  }

  async #scrape({ target: { host, apiPort, pid } }: LocalClusterNode): Promise<void> {
    const response = await fetch(`http://${host}:${apiPort}/metrics`, { signal: AbortSignal.timeout(SCRAPE_MS_MAX) })
    const page = await response.text()
    for (const [, range, text] of page.matchAll(/^flockmq_range_term\{.*?range="([^"]+)".*\} (\d+)$/gm)) {
      const known = this.#terms.get(range!) ?? Number(text)
      this.#elections += Math.max(0, Number(text) - known)
      this.#terms.set(range!, Math.max(known, Number(text)))
    }
    const value = (pattern: RegExp) => Number(pattern.exec(page)?.[1] ?? 0)
    this.#counters.set(pid, {
      suspicions: value(/^flockmq_cluster_state_changes_total\{.*state="suspect".*\} (\d+)$/m),
      fences: value(/^flockmq_inbox_fences_total\S* (\d+)$/m),
    })
  }
}
