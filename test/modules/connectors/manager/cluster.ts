import { BrokerError } from '../../../../src/base/errors.ts'
import { type Clock, seededRandom } from '../../../../src/base/time/clock.ts'
import { ALL_GATES } from '../../../../src/cluster/feature-gates.ts'
import type { Connector, ConnectorControl, PartitionStatus } from '../../../../src/connectors/contract.ts'
import { parseDefinition } from '../../../../src/connectors/definition.ts'
import {
  type ConnectorManager,
  type ConnectorsOptions,
  createConnectors,
} from '../../../../src/connectors/manager/index.ts'
import type { NodeId } from '../../../../src/domain/ids.ts'
import type { MetaChange, MetaListener } from '../../../../src/kv/meta/index.ts'
import { MetaState } from '../../../../src/kv/meta/state.ts'
import { limitRefusal } from '../../kv/meta/limit-refusal.ts'

/** Real managers around one in-memory copy of the cluster metadata, with fake queues, runners and time. */
export class FakeCluster {
  readonly state = new MetaState()
  readonly timers = new Set<{ atMs: number; callback: () => void }>()
  /** The version that the queues have, by connector id. */
  readonly queues = new Map<string, number>()
  readonly runners = new Set<{ node: NodeId; connector: Connector; partition: number }>()
  readonly warnings: string[] = []
  readonly nodes = new Map<NodeId, { manager: ConnectorManager; control: ConnectorControl }>()
  readonly draining = new Set<string>()
  /** The number of messages in every queue. */
  queued = 0
  hasMetaQuorum = true
  hasInboxQuorum = true
  /** The nodes that gossip reports as down. */
  readonly stopped = new Set<string>()
  readonly onFilesChanged: (() => void)[] = []
  readonly #listeners = new Set<MetaListener>()
  readonly #random = seededRandom(1)
  #nowMs = 0

  readonly clock: Clock = {
    now: () => this.#nowMs,
    monotonic: () => this.#nowMs,
    after: (delayMs, callback) => {
      const timer = { atMs: this.#nowMs + delayMs, callback }
      this.timers.add(timer)
      return () => void this.timers.delete(timer)
    },
  }

  readonly meta: ConnectorsOptions['meta'] = {
    query: async (_, query) => {
      requireQuorum(this.hasMetaQuorum)
      if (query.type !== 'setting') throw new Error(`Unexpected query ${query.type}`)
      return { type: 'setting', revision: this.state.revision, setting: this.state.setting(query.section, query.name) }
    },
    mutate: async (_, command) => {
      requireQuorum(this.hasMetaQuorum)
      if (command.type !== 'set') throw new Error(`Unexpected command ${command.type}`)
      const { state } = this
      if (
        command.changes.some(
          ({ section, name, expected }) =>
            expected !== null && expected !== (state.setting(section, name)?.version ?? 0),
        )
      ) {
        return { type: 'refused', reason: 'conflict', detail: '', revision: state.revision }
      }
      const refusal = limitRefusal(state, command)
      if (refusal !== null) return refusal
      const version = ++state.revision
      for (const { section, name, value } of command.changes) {
        this.apply(
          value === null
            ? { type: 'setting-removed', section, name }
            : { type: 'setting', setting: { section, name, value, version } },
        )
      }
      return { type: 'done', revision: version }
    },
  }

  readonly local: ConnectorsOptions['local'] = {
    state: this.state,
    watch: (listener) => {
      for (const change of this.state.changes()) listener(change, this.state)
      this.#listeners.add(listener)
      return () => this.#listeners.delete(listener)
    },
  }

  readonly peers: NonNullable<ConnectorsOptions['peers']> = {
    isStopped: (node) => this.stopped.has(node),
    watch: (listener) => this.onFilesChanged.push(listener),
  }

  /** Opens all feature gates but `closed`. */
  constructor(closed: readonly string[] = []) {
    for (const gate of ALL_GATES) if (!closed.includes(gate)) this.state.gates.add(gate)
  }

  apply(change: MetaChange): void {
    this.state.apply(change)
    for (const listener of this.#listeners) listener(change, this.state)
  }

  start(name: string, configured: Record<string, object> = {}): ConnectorControl {
    const self = name as NodeId
    const warn = (_: object, message: string) => void this.warnings.push(message)
    const node = createConnectors({
      self,
      peers: this.peers,
      definitions: Object.fromEntries(Object.entries(configured).map(([key, input]) => [key, parseDefinition(input)])),
      meta: this.meta,
      local: this.local,
      queues: {
        ensure: async ({ id, version }) => {
          requireQuorum(this.hasInboxQuorum)
          this.queues.set(id, Math.max(version, this.queues.get(id) ?? 0))
        },
        remove: async ({ id }) => {
          requireQuorum(this.hasInboxQuorum)
          this.queues.delete(id)
        },
        backlog: async () => ({ messages: this.queued, bytes: 0, oldestAgeMs: null, dropped: 0 }),
        retryDeadLetter: async () => {},
        setConnectors: () => {},
      },
      startRunner: (connector, partition) => {
        const runner = { node: self, connector, partition }
        this.runners.add(runner)
        return {
          status: () => ({ name: connector.name, partition }) as PartitionStatus,
          stop: async () => void this.runners.delete(runner),
        }
      },
      nodes: () => [...this.nodes.keys()].filter((id) => !this.draining.has(id)).sort(),
      nodeName: (id) => id,
      test: async () => {},
      clock: this.clock,
      random: this.#random,
      log: { debug() {}, info() {}, warn, error: warn },
    })
    this.nodes.set(self, node)
    node.manager.follow()
    node.manager.start()
    return node.control
  }

  async stop(name: string): Promise<void> {
    const { manager } = this.nodes.get(name as NodeId)!
    this.nodes.delete(name as NodeId)
    await manager.stop()
    manager.unfollow()
  }

  /** The node of each running partition, in the order of the partitions. */
  owners(): string[] {
    return [...this.runners].sort((a, b) => a.partition - b.partition).map(({ node }) => node)
  }

  async run(durationMs = 1_000): Promise<void> {
    const endMs = this.#nowMs + durationMs
    for (;;) {
      await new Promise(setImmediate)
      const [next] = [...this.timers].sort((a, b) => a.atMs - b.atMs)
      if (next === undefined || next.atMs > endMs) break
      this.#nowMs = next.atMs
      this.timers.delete(next)
      next.callback()
    }
    this.#nowMs = endMs
  }
}

function requireQuorum(hasQuorum: boolean): void {
  if (!hasQuorum) throw new BrokerError('NO_QUORUM', 'no quorum')
}
