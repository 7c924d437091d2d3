import type { Machine, Node } from './node.ts'
import type { BrokerWorld } from './world.ts'

const POLL_MS = 100
/** Reports that a node has failed may still be spreading for this long after it has restarted. */
const STALE_REPORT_MS = 3_000

/** Records each time that the cluster treats a live node as failed: a suspicion, a fence, or the loss of a leader. */
export class LivenessWatch {
  /** One line for each incident, in order. */
  readonly incidents: string[] = []
  readonly #it: BrokerWorld
  readonly #startedMs = new Map<Node, number>()
  readonly #fenced = new Set<Node>()
  /** The node that leads each range, and its term. */
  readonly #leaders = new Map<string, { node: Node; term: number }>()
  readonly #transferring = new Set<string>()

  constructor(it: BrokerWorld) {
    this.#it = it
    for (const { node } of it.up) this.#watch(node!, Number.NEGATIVE_INFINITY)
    it.onStart = (node) => this.#watch(node, it.world.elapsedMs)
    this.#poll()
  }

  #watch(node: Node, startedMs: number): void {
    this.#startedMs.set(node, startedMs)
    const { store } = node.ranges
    const transfer = store.transfer.bind(store)
    // A leadership that is transferred on purpose is not lost, unless the transfer fails.
    store.transfer = async (range, target) => {
      this.#transferring.add(range)
      await transfer(range, target).finally(() => this.#transferring.delete(range))
      if (this.#leaders.get(range)?.node === node) this.#leaders.delete(range)
    }
    node.gossip.on((notice) => {
      if (notice.type !== 'suspect' && notice.type !== 'dead') return
      const accused = this.#it.machines.find(({ hostId }) => hostId === notice.host.id)!
      if (this.#isEstablished(accused)) this.#record(`${node.machine.name} considers ${accused.name} ${notice.type}`)
    })
  }

  #isEstablished({ node }: Machine): boolean {
    return node !== null && isLive(node) && this.#it.world.elapsedMs - this.#startedMs.get(node)! > STALE_REPORT_MS
  }

  #poll(): void {
    for (const [range, { node, term }] of this.#leaders) {
      if (isLive(node)) this.#checkLeader(range, node, term)
      else {
        this.#leaders.delete(range)
        this.#transferring.delete(range)
      }
    }
    for (const node of this.#it.up.map((machine) => machine.node!).filter(isLive)) {
      for (const { descriptor, leads, term } of node.ranges.store.ranges()) {
        if (leads) this.#leaders.set(descriptor.id, { node, term })
      }
      const { selfFenced, leaseClosed } = node.dataPlane.parts.inbox.stats()
      if (selfFenced + leaseClosed > 0 && !this.#fenced.has(node)) {
        this.#fenced.add(node)
        this.#record(`${node.machine.name} was fenced, or lost its lease`)
      }
    }
    this.#it.world.clock.after(POLL_MS, () => this.#poll())
  }

  #checkLeader(range: string, node: Node, term: number): void {
    const now = node.ranges.store.ranges().find(({ descriptor }) => descriptor.id === range)
    if (now === undefined || (now.leads && now.term === term) || this.#transferring.has(range)) return
    this.#leaders.delete(range)
    this.#record(`${node.machine.name} lost the leadership of ${range}`)
  }

  #record(incident: string): void {
    this.#it.note(incident)
    this.incidents.push(`${(this.#it.world.elapsedMs / 1_000).toFixed(1)} s: ${incident}`)
  }
}

function isLive(node: Node): boolean {
  return node.machine.node === node && !node.stopping
}
