import { ALL_GATES, type Gate } from '../../../src/cluster/feature-gates.ts'
import type { Address } from '../../../src/cluster/underlay/core/index.ts'
import type { BroadcastSizes } from '../../../src/domain/broadcast.ts'
import type { NodeId } from '../../../src/domain/ids.ts'
import type { ConnectionInfo } from '../../../src/mqtt/listener/index.ts'
import type { AuthPlugin, BrokerEvent } from '../../../src/plugin/index.ts'
import type { SlowPath } from '../simulator/network.ts'
import { Wires } from '../simulator/wires.ts'
import { World } from '../simulator/world.ts'
import type { Costs } from './budget.ts'
import { FakeSocket, type FakeSocketEvents } from './fake-socket.ts'
import { Machine, Node } from './node.ts'
import { NodeLossLog } from './node-loss-log.ts'

export interface BrokerWorldOptions {
  seed: number
  nodes: number
  /** Gives each node a finite CPU and disk. By default, work takes no time. */
  costs?: Costs
  /** The feature gates that the nodes declare, and that therefore open. Default: all. */
  gates?: readonly Gate[]
}

/** A simulated cluster of complete brokers: machines, the network between them, and client connections. */
export class BrokerWorld {
  readonly world: World
  readonly wires: Wires
  readonly machines: Machine[]
  /** The auth provider of the nodes that start from now on. */
  auth: 'none' | 'builtin' | AuthPlugin = 'none'
  /** For the nodes that start from now on. By default, they use the table of thresholds. */
  broadcastSizes: BroadcastSizes | undefined
  /** The nodes that have stopped because they were decommissioned. */
  readonly departed: NodeId[] = []
  /** False if the nodes that start from now on have no event sink. A sink for all events turns the QoS 0 shortcut off. */
  reportsEvents = true
  /** Events of all nodes. */
  onEvent: (node: string, event: BrokerEvent) => void = () => {}
  /** Called for each new incarnation of a node, once its components exist. */
  onStart: (node: Node) => void = () => {}
  /** Receives each node log line and each packet that clients send or receive. */
  onLogLine: (line: string) => void = () => {}
  /** Called for each ERROR line. No injected fault may cause one, except for damage. */
  onErrorLine = (_node: string, error: Error): void => this.world.fail(error)
  /** Called if a node cannot start. Returns true if it has handled the error. */
  onStartError: (machine: Machine, error: unknown) => boolean = () => false
  /** How long all nodes have been up and connected to each other, in ms. */
  metMs: () => number = () => Number.POSITIVE_INFINITY
  /** The last time at which that was not the case. */
  apartUntilMs: () => number = () => Number.NEGATIVE_INFINITY
  /** Whether a fault may have kept a node from reaching a quorum between the two times. */
  lacksQuorum: (fromMs: number, untilMs: number) => boolean = () => false
  /** Records which nodes died, and which considered others dead. */
  readonly nodeLosses: NodeLossLog
  /** Event counts, by name. */
  readonly counts: Record<string, number> = {}
  /** A hash of all traffic. The same seed must give the same hash. */
  #trace = 0x811c9dc5
  #lines = new Set<FakeSocket>()
  readonly #cuts = new Set<string>()

  constructor({ seed, nodes, costs, gates = ALL_GATES }: BrokerWorldOptions) {
    this.world = new World({ seed })
    this.wires = new Wires(this.world)
    this.nodeLosses = new NodeLossLog(this.world)
    this.machines = Array.from({ length: nodes }, (_, index) => new Machine(this, index, costs))
    this.declare(gates)
  }

  /** Sets the feature gates that every node declares from its next start on, as an upgrade does. */
  declare(gates: readonly Gate[]): void {
    for (const machine of this.machines) machine.gates = gates
  }

  get up(): Machine[] {
    return this.machines.filter(({ node }) => node !== null)
  }

  get trace(): string {
    return (this.#trace >>> 0).toString(16)
  }

  start(machine: Machine): void {
    if (machine.node !== null) return
    const seeds = this.machines.filter((other) => other !== machine).map(({ gossipAddress }) => gossipAddress)
    // Only the first node bootstraps the cluster, and only on its original disk.
    const founds = machine.index === 0 && machine.disk === 'disk-1'
    machine.node = new Node(this, machine, founds ? [] : seeds)
    machine.node.started.catch((error: unknown) => {
      this.kill(machine)
      if (!this.onStartError(machine, error)) this.world.fail(error)
    })
  }

  /** Runs until the machine's node accepts clients, which may be before it is ready. */
  async untilListening({ node }: Machine): Promise<void> {
    await this.world.runUntil(() => node!.isListening)
  }

  /** Stops the process as with SIGTERM, and runs the simulation until it has exited. */
  async stop(machine: Machine, secondsMax?: number): Promise<void> {
    await this.world.resolve(machine.node!.stop(secondsMax))
    this.kill(machine)
  }

  /** Ends the process as with SIGKILL. Its machine resets all of its connections. */
  kill(machine: Machine): void {
    this.wires.reset(machine.rpcAddress)
    this.crash(machine)
  }

  /** Ends the process without resetting all of its connections. With `powerLoss`, unsynced writes are lost too. */
  crash(machine: Machine, { powerLoss = false } = {}): void {
    const { node } = machine
    if (node === null) return
    machine.node = null
    node.end()
    this.nodeLosses.died(machine)
    if (powerLoss) machine.time.powerOff()
    machine.process.crash(powerLoss ? { survivors: 0 } : undefined)
    for (const line of this.#lines) if (line.machine === machine) line.broke()
  }

  /** Drops all traffic from `from` to `to`. */
  cut(from: Machine, to: Machine): void {
    this.#cuts.add(`${from.ip}>${to.ip}`)
    this.world.network.cut(from.gossipAddress, to.gossipAddress)
    this.wires.silence(from.rpcAddress, to.rpcAddress)
  }

  join(from: Machine, to: Machine): void {
    this.#cuts.delete(`${from.ip}>${to.ip}`)
    this.world.network.join(from.gossipAddress, to.gossipAddress)
    this.wires.restore(from.rpcAddress, to.rpcAddress)
  }

  /** Delays and loses the traffic between the machine and the other nodes, in both directions. Null restores it. */
  slowLinks(machine: Machine, path: SlowPath | null): void {
    for (const other of this.machines.filter((each) => each !== machine)) {
      for (const [from, to] of [
        [machine, other],
        [other, machine],
      ] as const) {
        this.world.network.slow(from.gossipAddress, to.gossipAddress, path)
        this.wires.slow(from.rpcAddress, to.rpcAddress, path)
      }
    }
  }

  /** Drops all traffic between the machine and the other nodes. */
  isolate(machine: Machine): void {
    this.split([machine])
  }

  /** Drops all traffic between `side` and the other nodes. */
  split(side: readonly Machine[]): void {
    for (const other of this.machines.filter((each) => !side.includes(each))) {
      for (const machine of side) {
        this.cut(machine, other)
        this.cut(other, machine)
      }
    }
  }

  heal(): void {
    for (const from of this.machines) for (const to of this.machines) this.join(from, to)
  }

  isCut(from: Machine, to: Machine): boolean {
    return this.#cuts.has(`${from.ip}>${to.ip}`)
  }

  /** Opens a client connection. Returns null if the node is not listening. */
  dial(machine: Machine, events: FakeSocketEvents): FakeSocket | null {
    const { node, process } = machine
    if (!node?.isListening || !node.mqtt.isListening) return null
    const line = new FakeSocket(this.world, machine, events)
    this.#lines.add(line)
    line.onGone = () => this.#lines.delete(line)
    const info: ConnectionInfo = {
      listener: 'tcp',
      type: 'tcp',
      remoteAddress: '192.0.2.1',
      remotePort: 1,
      secure: false,
      certificate: null,
      certificateTenant: null,
      acceptedAtMs: process.clock().monotonic(),
    }
    if (machine.budget === null) process.guard(() => node.mqtt.accept(line.transport, info))()
    else line.transport.joinBacklog((acceptedAtMs) => node.mqtt.accept(line.transport, { ...info, acceptedAtMs }))
    return line
  }

  count(name: string): void {
    this.counts[name] = (this.counts[name] ?? 0) + 1
  }

  note(what: string): void {
    this.onLogLine(`${this.world.elapsedMs.toFixed(1)} ${what}`)
    let hash = this.#trace
    const text = `${this.world.elapsedMs.toFixed(3)} ${what}`
    for (let i = 0; i < text.length; i++) hash = Math.imul(hash ^ text.charCodeAt(i), 0x01000193)
    this.#trace = hash
  }

  /** Runs until every node that is up is ready. */
  async untilReady(msMax = 30_000): Promise<void> {
    await this.world.runUntil(() => this.up.every(({ node }) => node!.ready), msMax)
  }

  // --- for nodes

  nodeAt(address: Address): Node | null {
    return this.machines.find(({ gossipAddress }) => gossipAddress === address)?.node ?? null
  }

  /** Whether the network is open in both directions. */
  reach(a: Address, b: Address): boolean {
    const [one, other] = [a, b].map((address) => this.machines.find((each) => each.gossipAddress === address))
    return one !== undefined && other !== undefined && !this.isCut(one, other) && !this.isCut(other, one)
  }

  heard(node: string, event: BrokerEvent): void {
    this.onEvent(node, event)
  }

  recordLog(level: string, node: string, fields: object, message: string): void {
    const { err } = fields as { err?: unknown }
    const cause = err instanceof Error ? `: ${err.message}` : ''
    if (message.startsWith('Slow node')) this.count(message)
    this.note(`${level} ${node} ${message}${cause}`)
  }

  async nodeLeft(node: Node): Promise<void> {
    this.departed.push(node.machine.hostId)
    await node.stop()
    if (node.machine.node === node) this.kill(node.machine)
  }

  nodeFailed(node: Node, error: Error): void {
    this.world.fail(new Error(`${node.machine.name} stopped on a fatal error: ${error.message}`, { cause: error }))
  }
}
