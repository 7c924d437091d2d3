import { BrokerError } from '../../../../src/base/errors.ts'
import { ALL_GATES, type Gate } from '../../../../src/cluster/feature-gates.ts'
import { upcomingChanges } from '../../../../src/kv/balance/progress.ts'
import type { World } from '../../simulator/world.ts'
import type { Machine } from '../../world/node.ts'
import { configOf } from '../../world/setup.ts'
import { balancerAdminOf, votersOf } from '../../world/spread-cluster.ts'
import { BrokerWorld } from '../../world/world.ts'
import { crossings, useThresholds } from '../thresholds.ts'
import { type ApiCall, type ClusterTarget, NO_NOTICE, type OperatedCluster, Operator } from './operator.ts'
import { Api, hasStarted, MainProcess, stopProcess } from './simulated-node.ts'
import { dialSimulated } from './simulated-socket.ts'
import type { Shape } from './target.ts'
import { simulatedConditions, type Venue } from './venue.ts'

const RUN_MS_MAX = 30 * 60_000
const WAIT_MS_MAX = 5 * 60_000
const POLL_MS = 50
/** The longest time that an HTTP request or response travels. */
const HTTP_MS_MAX = 2
/** A range has settled when it has kept its replicas and its leader for this long. */
const QUIET_MS = 1_500
/** Gossip brings a change of a range or a store to the first node within this time. */
const GOSSIP_MS = 1_000
/** The ranges of a new cluster. */
const RANGES = 4
const EVENTS_PER_TURN = 1_000

export interface SimulatedOptions {
  /** Receives each log line of the nodes. */
  onLogLine?: (line: string) => void
  /** The feature gates that open. Default: all. */
  gates?: readonly Gate[]
}

/** Starts a simulated cluster, and resolves when it has settled. The thresholds are global, so close it before the next. */
export async function simulatedTarget(
  shape: Shape,
  seed: number,
  options: SimulatedOptions = {},
): Promise<ClusterTarget> {
  const restoreThresholds = useThresholds(shape.thresholds)
  try {
    const cluster = new Cluster(shape, seed, options.gates ?? ALL_GATES)
    const { it } = cluster
    if (options.onLogLine) it.onLogLine = options.onLogLine
    await run(it.world, () => cluster.start())
    const operator = new Operator(cluster)
    return {
      nowMs: () => it.world.elapsedMs,
      sleep: (ms) => cluster.sleep(ms),
      run: (work) => run(it.world, work),
      createTenant: async (setup) => ({
        ...(await operator.createTenant(setup)),
        dial: async (place, events) => {
          const machine = cluster.acceptor(place)
          return machine && dialSimulated(it, machine, events)
        },
      }),
      drain: (place) => operator.drain(place).then(() => cluster.settle()),
      restart: (place) => operator.restart(place).then(() => cluster.settle()),
      rebalance: (choice) => operator.rebalance(choice).then(() => cluster.settle()),
      ranges: (service) => operator.ranges(service),
      crossings: async () => crossings(),
      close: async () => restoreThresholds(),
    }
  } catch (error) {
    restoreThresholds()
    throw error
  }
}

/** Starts and stops whole nodes: a main process together with its workers, each on its own machine. */
class Cluster implements OperatedCluster {
  readonly it: BrokerWorld
  readonly names: string[]
  readonly reportLagMs = 0
  readonly #mains: Machine[]
  readonly #running = new Map<Machine, MainProcess>()

  constructor({ nodes, workers, diskMs, clientMs }: Shape, seed: number, gates: readonly Gate[]) {
    const it = new BrokerWorld({ seed, nodes: nodes * (1 + workers), gates })
    this.it = it
    it.reportsEvents = false
    it.world.network.options.delayMsMax = clientMs
    this.#mains = it.machines.slice(0, nodes)
    this.names = this.#mains.map(({ name }) => name)
    const config = configOf([`node.workers=${Math.max(1, workers)}`, NO_NOTICE])
    for (const main of this.#mains) main.config = config
    for (const { process } of it.machines) process.writeMsMax = diskMs
    for (const [i, machine] of it.machines.slice(nodes).entries())
      machine.worker = { index: 1 + Math.floor(i / nodes), parent: this.#mains[i % nodes]! }
    it.onStart = (node) => {
      const { machine } = node
      // A worker wires the routes too, because that also serves their gRPC services.
      if (machine.worker !== null) new Api(node)
      else this.#running.set(machine, new MainProcess(it, node, this.#workersOf(machine)))
    }
  }

  async start(): Promise<void> {
    await this.#start(this.#mains.slice(0, 1))
    await balancerAdminOf(this.#mains[0]!.node!).set('coolDownMs', '500')
    await this.#start(this.#mains.slice(1))
    await this.settle()
  }

  /** Waits for the balancers, because a new leader delays SUBACKs until the former leader's leases have expired. */
  settle(): Promise<void> {
    const { world } = this.it
    let sinceMs = world.elapsedMs
    // Right after a change, the first node still sees the settled state from before it.
    return this.until('the cluster has settled', () => {
      if (!this.#isSettled()) sinceMs = world.elapsedMs
      return world.elapsedMs - sinceMs >= GOSSIP_MS
    })
  }

  async restart(node: number): Promise<void> {
    const main = this.#mains[node]!
    await stopProcess(this.it, main.node!)
    await this.#start([main])
  }

  acceptor(place: number): Machine | null {
    const nodes = this.#mains.length
    return this.#running.get(this.#mains[place % nodes]!)!.acceptor(Math.floor(place / nodes))
  }

  async call(node: number, request: ApiCall): Promise<unknown> {
    const { world } = this.it
    await this.sleep(world.random.float() * HTTP_MS_MAX)
    try {
      return await this.#running.get(this.#mains[node]!)!.call(request)
    } catch (error) {
      // A real node logs any other exception as an ERROR.
      if (!(error instanceof BrokerError)) world.fail(error)
      throw error
    } finally {
      await this.sleep(world.random.float() * HTTP_MS_MAX)
    }
  }

  sleep(ms: number): Promise<void> {
    return new Promise((resolve) => void this.it.world.clock.after(ms, resolve))
  }

  async until(what: string, condition: () => boolean | Promise<boolean>): Promise<void> {
    const { world } = this.it
    const endMs = world.elapsedMs + WAIT_MS_MAX
    while (!(await condition())) {
      if (world.elapsedMs > endMs) throw new Error(`Timed out after ${WAIT_MS_MAX} simulated ms waiting until ${what}`)
      await this.sleep(POLL_MS)
    }
  }

  /** A main process starts its workers once it has joined the cluster. */
  async #start(mains: readonly Machine[]): Promise<void> {
    const { it } = this
    for (const main of mains) it.start(main)
    const hasJoined = ({ node }: Machine) => node?.isListening && node.gossip.cluster?.founding === false
    await this.until('the nodes have joined', () => mains.every(hasJoined))
    for (const worker of mains.flatMap((main) => this.#workersOf(main))) it.start(worker)
    const seesAll = ({ node }: Machine) =>
      node!.broker.cluster.memberList.withWorkers().filter(({ state }) => state === 'alive').length === it.up.length
    await this.until('all processes are ready', () => it.up.every((each) => hasStarted(each.node!) && seesAll(each)))
  }

  #isSettled(): boolean {
    // Another step may be restarting a node.
    if (!this.it.machines.every(({ node }) => node?.isListening)) return false
    const first = this.#mains[0]!.node!
    const ranges = first.ranges.storeReports.ranges()
    return (
      ranges.length >= RANGES &&
      ranges.every(({ descriptor }) => votersOf(descriptor).length === this.#mains.length) &&
      ranges.every(({ changedForMs, ledForMs }) => Math.min(changedForMs, ledForMs) > QUIET_MS) &&
      this.it.machines.every(({ node, gates }) => gates.every((gate) => node!.ranges.isOpen(gate))) &&
      // The balancers' plan would omit the changes that wait for the end of a storm of connections.
      upcomingChanges(first.ranges.balanceController.clusterState(null), 0, first.ranges.rules()).length === 0
    )
  }

  #workersOf(main: Machine): Machine[] {
    return this.it.machines.filter(({ worker }) => worker?.parent === main)
  }
}

/**
 * Like `World.resolve`, but cheaper. Between two events it waits for a tick, which also runs all promise callbacks,
 * and only now and then for a turn of the real event loop. After a failure of a node, every later run fails too.
 */
async function run<T>(world: World, work: () => Promise<T>): Promise<T> {
  const endMs = world.elapsedMs + RUN_MS_MAX
  const fail = (error: unknown) => world.fail(error)
  const throwIfFailed = () => world.runUntil(() => true)
  await throwIfFailed()
  let isDone = false
  const result = work()
  const finish = () => (isDone = true)
  result.then(finish, finish)
  process.on('unhandledRejection', fail)
  try {
    for (let events = 1; ; events++) {
      await (events % EVENTS_PER_TURN === 0 ? throwIfFailed() : new Promise((resolve) => process.nextTick(resolve)))
      if (isDone) break
      if (world.elapsedMs > endMs) throw new Error(`The work has not ended after ${RUN_MS_MAX} simulated ms`)
      try {
        world.step()
      } catch (error) {
        fail(error)
        break
      }
    }
    await throwIfFailed()
  } finally {
    process.off('unhandledRejection', fail)
  }
  return await result
}

export const simulatedVenue = (options: SimulatedOptions = {}): Venue => ({
  open: (shape, seed) => simulatedTarget(shape, seed, options),
  conditions: simulatedConditions,
})

export const SIMULATED = simulatedVenue()
