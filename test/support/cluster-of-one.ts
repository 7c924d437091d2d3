/**
 * A cluster whose only member is the node under test. RPC, leases, forwarding and the client registry are the real code,
 * in memory. Gossip and the metadata range are left out: `test/simulation/world` simulates those too.
 */

import { silentLogger as log } from '../../src/base/logging.ts'
import { Scheduler } from '../../src/base/scheduling/scheduler.ts'
import { type Clock, seededRandom } from '../../src/base/time/clock.ts'
import { type HealthReason, healthFrom } from '../../src/cluster/health.ts'
import type { NodeId } from '../../src/domain/ids.ts'
import type { LeasePorts } from '../../src/inbox/index.ts'
import { NodeLeases } from '../../src/inbox/leases/node-leases.ts'
import type { KeySpace } from '../../src/kv/client/client.ts'
import { MatchLeases } from '../../src/kv/lease-driver/match-leases.ts'
import { MetaObserver } from '../../src/kv/meta/index.ts'
import type { Store } from '../../src/kv/store/store.ts'
import { Forwarder } from '../../src/mqtt/forward/forwarder.ts'
import { ClientRegistryDriver } from '../../src/mqtt/index.ts'
import type { RangeLayer, RemoteMqttServers } from '../../src/node/data-plane.ts'
import { LINK_OPTIONS } from '../../src/rpc/link/core/index.ts'
import { LinkedPeers } from '../../src/rpc/peers/peers.ts'

type ForwarderParts = Omit<ConstructorParameters<typeof Forwarder>[0], 'peers' | 'incarnation' | 'clock' | 'random'>

export const LEASE_PORTS: LeasePorts = {
  gossipedRanges: () => [],
  send: unreachable,
  attach: () => {},
  lonely: () => true,
  refusesConnections: async () => false,
}

/** `Store.serve` creates the ranges of a key space immediately. */
export const EXISTING_KEY_SPACE: KeySpace = {
  exists: true,
  confirm: async () => true,
  ensure: async () => {},
}

export const LOADED_METADATA = { missing: false, arrival: () => null }

export class ClusterOfOne implements RemoteMqttServers {
  readonly peers: LinkedPeers
  readonly matchLeases: MatchLeases
  readonly incarnation = 1
  readonly hasClients = true
  readonly isSibling = () => false
  readonly isWorker = () => false
  readonly #clock: Clock
  readonly #defer: (callback: () => void) => void
  /** A separate generator, so that the cluster does not change what a test's seed replays. */
  readonly #random = seededRandom(1)

  constructor(node: string, clock: Clock, defer = (callback: () => void): void => void setImmediate(callback)) {
    const common = { clock, random: this.#random, log }
    this.#clock = clock
    this.#defer = defer
    this.matchLeases = new MatchLeases({ ...common, name: node, send: unreachable })
    this.peers = new LinkedPeers({
      ...common,
      defer,
      cluster: 'test',
      node: node as NodeId,
      incarnation: this.incarnation,
      authenticator: { nonce: unreachable, prove: unreachable, verify: unreachable },
      transport: { dial: unreachable },
      links: LINK_OPTIONS,
      pendingMax: 100_000,
      streamsMax: 64,
      unauthenticatedMax: 1,
      sessionsMax: 1,
    })
  }

  readonly watchAlive: RemoteMqttServers['watchAlive'] = (listener) => {
    listener([this.peers.node])
    return () => {}
  }

  /** Returns the session leases for an `InboxStoreClient` that is built without `createInbox`. */
  nodeLeases(): NodeLeases {
    const own = { node: this.peers.node, incarnations: { next: () => this.incarnation }, nodeGone: async () => {} }
    const scheduler = new Scheduler({ clock: this.#clock, defer: this.#defer })
    return new NodeLeases({ ...own, scheduler, clock: this.#clock, defer: this.#defer, log, ports: LEASE_PORTS })
  }

  clientRegistry(): ClientRegistryDriver {
    const { peers, incarnation } = this
    const whenFlushed = (done: () => void) => done()
    const clients = new ClientRegistryDriver({
      peers,
      incarnation,
      isOwner: () => true,
      whenFlushed,
      clock: this.#clock,
    })
    clients.setMembers([peers.node])
    return clients
  }

  /** Returns the parts through which a router reaches other nodes. */
  routing(parts: ForwarderParts) {
    const { peers, incarnation } = this
    const others = new Forwarder({ ...parts, peers, incarnation, clock: this.#clock, random: this.#random })
    return { others, receipts: others.receipts }
  }

  /** Returns the range layer on `store`. Every gate is open, but no stream can be defined without a metadata range. */
  ranges(store: Store): RangeLayer {
    const required: (() => HealthReason[])[] = [() => store.health()]
    const health = () => {
      const reasons = required.flatMap((check) => check())
      return healthFrom(reasons.length === 0, reasons)
    }
    return Object.assign(store, {
      keySpace: () => EXISTING_KEY_SPACE,
      isOpen: () => true,
      matchLeases: this.matchLeases,
      readiness: { require: (check: () => HealthReason[]) => void required.push(check), health },
      metadata: LOADED_METADATA,
      meta: new MetaObserver(),
      metaRanges: { mutate: unreachable, query: unreachable },
    })
  }
}

function unreachable(): never {
  throw new Error('This cluster has no other node and no metadata range')
}
