import type {
  Address,
  ClusterId,
  Datagram,
  Exchange,
  ExchangeResponse,
} from '../../../src/cluster/underlay/core/index.ts'
import type { Metadata, UnderlayDriverOptions } from '../../../src/cluster/underlay/index.ts'
import type { SavedState } from '../../../src/cluster/underlay/shell/state-file.ts'
import type { TransportHandlers } from '../../../src/cluster/underlay/shell/transport.ts'
import { type GossipTransport, UnderlayLoop } from '../../../src/cluster/underlay/underlay-loop.ts'
import type { Gossip } from '../../../src/runtime/ports.ts'
import type { Machine } from './node.ts'
import { notSimulated } from './setup.ts'
import type { BrokerWorld } from './world.ts'

type Respond = (bytes: Uint8Array | null) => void

const SEED_LOOKUP_MS = 2

/** Runs the membership protocol on a simulated machine, as `UnderlayDriver` does on sockets and a file. */
export class SimGossip extends UnderlayLoop implements Gossip {
  transport: SimGossipTransport | undefined
  readonly networkFaults = []
  readonly probe = notSimulated
  readonly setSeeds = notSimulated
  readonly collect = notSimulated
  readonly #it: BrokerWorld
  readonly #machine: Machine
  readonly #options: UnderlayDriverOptions

  constructor(it: BrokerWorld, machine: Machine, options: UnderlayDriverOptions) {
    const save = (state: SavedState) => {
      machine.gossipState = state
    }
    super(options, { writeNow: save, writeInBackground: save, settled: async () => {} })
    this.#it = it
    this.#machine = machine
    this.#options = options
  }

  async start(prepare?: (incarnation: number) => Promise<Metadata>): Promise<void> {
    const { clock, random, seeds } = this.#options
    this.run({
      address: this.#machine.gossipAddress,
      ephemeralPort: false,
      metadata: await prepare!(this.nextIncarnation(this.#machine.gossipState)),
      connect: (handlers) => (this.transport = new SimGossipTransport(this.#it, this.#machine, handlers)),
      lookup: (done) =>
        clock.after(SEED_LOOKUP_MS, () => done({ seeds: [...seeds] as Address[], missing: [], own: null })),
      freshClusterId: () => `cluster-${random.below(2 ** 31)}` as ClusterId,
    })
  }

  async addressesOf({ host, port }: { host: string; port: number }): Promise<Address[]> {
    return [`${host}:${port}` as Address]
  }
}

/** Carries one process's gossip over the simulated network, in place of UDP and TCP sockets. */
class SimGossipTransport implements GossipTransport {
  readonly #it: BrokerWorld
  readonly #machine: Machine
  readonly #handlers: TransportHandlers
  readonly #requests = new Map<number, Respond>()
  #lastRequest = 0

  constructor(it: BrokerWorld, machine: Machine, handlers: TransportHandlers) {
    this.#it = it
    this.#machine = machine
    this.#handlers = handlers
    machine.process.attach((from, bytes) => handlers.datagram(from as Address, bytes as Uint8Array))
  }

  send({ to, bytes }: Datagram): void {
    this.#it.world.network.send(this.#machine.gossipAddress, to, bytes)
  }

  /** Simulates a TCP request and response. A failed connection is treated like a missing response. */
  exchange({ exchange, to, bytes, answered, timeoutMs, graceMs }: Exchange): void {
    const { process, gossipAddress: from } = this.#machine
    const { clock } = this.#it.world
    const reaches = () => this.#it.reach(from, to)
    let over = false
    let isConnected = false
    // A response that arrives after a restart must not reach the new process.
    const exchanged = process.guard((response: Uint8Array | null) => this.#handlers.exchanged(exchange, response))
    const finish: Respond = (response) => {
      if (over || !answered) return
      over = true
      exchanged(response)
    }
    process.clock().after(timeoutMs, () => isConnected || finish(null))
    process.clock().after(timeoutMs + graceMs, () => finish(null))
    clock.after(this.#delayMs() + this.#delayMs() + this.#delayMs(), () => {
      if (over || !reaches()) return
      const target = this.#it.nodeAt(to)?.gossip?.transport
      if (target === undefined) return finish(null)
      isConnected = true
      if (graceMs > 0) process.guard(() => this.#handlers.connected?.(exchange))()
      target.#serve(from, bytes, (response) => clock.after(this.#delayMs(), () => void (reaches() && finish(response))))
    })
  }

  answer({ request, bytes }: ExchangeResponse): void {
    this.#requests.get(request)?.(bytes)
    this.#requests.delete(request)
  }

  async close(): Promise<void> {
    this.#requests.clear()
  }

  #serve(from: Address, bytes: Uint8Array, respond: Respond): void {
    const request = ++this.#lastRequest
    this.#machine.process.guard(() => {
      this.#requests.set(request, respond)
      this.#handlers.request(request, bytes, from)
    })()
  }

  #delayMs(): number {
    const { network, random } = this.#it.world
    const { delayMsMin, delayMsMax } = network.options
    return delayMsMin + random.float() * (delayMsMax - delayMsMin)
  }
}
