/** Adds what a real node has and `BrokerWorld` leaves out: the HTTP routes, and the pool that commands the workers. */
import type { ApiRequest, ApiRoute } from '../../../../src/api/routes.ts'
import { BrokerError } from '../../../../src/base/errors.ts'
import { within } from '../../../../src/base/time/clock.ts'
import { createDeparture } from '../../../../src/features/maintenance/wiring.ts'
import { hasCurrentMetadata } from '../../../../src/features/node-parts.ts'
import { wireRoutes } from '../../../../src/features/operations.ts'
import type { WorkerCommand } from '../../../../src/runtime/workers/messages.ts'
import type { Machine, Node } from '../../world/node.ts'
import type { BrokerWorld } from '../../world/world.ts'
import type { ApiCall } from './operator.ts'

/** The time that a command takes from a main process to its worker. */
const COMMAND_MS = 0.1
/** How long the API waits for its pending requests when it closes. */
const CLOSE_MS_MAX = 1_000
const OPERATOR = { caller: { name: 'operator', role: 'admin' }, holder: { key: 'operator', isOperator: true } }

/** One incarnation of a node's main process. Create it in `BrokerWorld.onStart`. */
export class MainProcess {
  readonly #node: Node
  readonly #pool: Pool
  readonly #api: Api
  #isClosing = false

  constructor(it: BrokerWorld, node: Node, workers: readonly Machine[]) {
    this.#node = node
    this.#pool = new Pool(it, workers)
    this.#api = new Api(node)
    if (workers.length > 0) {
      Object.assign(node.broker, { workers: this.#pool })
      Object.assign(node.broker, { departure: createDeparture(node.broker) })
    }
    const { mqtt } = node
    const stop = mqtt.stop.bind(mqtt)
    mqtt.stop = (msMax) => {
      this.#isClosing = true
      return stop(msMax)
    }
  }

  /** Returns the process that gets a new connection, or null if the node accepts none. */
  acceptor(choice: number): Machine | null {
    const { machines, starting, draining } = this.#pool
    if (!this.#node.isListening || !this.#node.mqtt.isListening || this.#isClosing || starting) return null
    return machines.length === 0 || draining ? this.#node.machine : machines[choice % machines.length]!
  }

  call(request: ApiCall): Promise<unknown> {
    return this.#api.call(request)
  }
}

/** Wires the routes at the point of a start where a real process does, and calls their handlers without HTTP. */
export class Api {
  #routes: ApiRoute[] = []
  /** The pending requests, each with the function that breaks its connection. */
  readonly #pending = new Map<Promise<unknown>, (error: Error) => void>()

  constructor({ broker, clock, rpc }: Node) {
    // The simulated RPC port checks no tokens.
    rpc!.useStoredTokens = () => {}
    const start = broker.start.bind(broker)
    broker.start = (endpoints) =>
      start({
        ...endpoints,
        open: (admin) => {
          // The routes of the reloader, the monitor and the doctor are never called.
          this.#routes = wireRoutes({ ...broker, ...admin } as never)
          return endpoints.open(admin)
        },
        close: async () => {
          this.#routes = []
          await within(clock, CLOSE_MS_MAX, Promise.allSettled(this.#pending.keys()))
          for (const fail of this.#pending.values()) fail(new BrokerError('UNAVAILABLE', 'The API has closed'))
        },
      })
  }

  call({ method, path, params, body }: ApiCall): Promise<unknown> {
    return new Promise((resolve, reject) => {
      const route = this.#routes.find((each) => each.method === method && each.path === path)
      if (route === undefined || !('handle' in route))
        throw new BrokerError('UNAVAILABLE', `The node does not serve ${method} ${path} now`)
      const handled = (async () => route.handle({ ...OPERATOR, params, query: {}, body } as ApiRequest))()
      this.#pending.set(handled, reject)
      void handled.then(resolve, reject).finally(() => this.#pending.delete(handled))
    })
  }
}

/** The part of `WorkerPool` that a main process uses to drain and stop its workers. Its reports are always current. */
class Pool {
  readonly machines: readonly Machine[]
  draining = false
  readonly #it: BrokerWorld
  #hasStarted = false

  constructor(it: BrokerWorld, machines: readonly Machine[]) {
    this.#it = it
    this.machines = machines
  }

  get starting(): boolean {
    this.#hasStarted ||= this.machines.every(({ node }) => node !== null && hasStarted(node))
    return !this.#hasStarted
  }

  get processes() {
    return this.#nodes.map((node) => ({
      load: node.mqtt.connections,
      report: reportOf(node),
      send: (command: WorkerCommand) => {
        const receive = node.machine.process.guard(() => obey(node, command))
        this.#it.world.clock.after(COMMAND_MS, receive)
      },
    }))
  }

  get reports() {
    return this.#nodes.map(reportOf)
  }

  get connections(): number {
    return this.#nodes.reduce((sum, { mqtt }) => sum + mqtt.connections, 0)
  }

  health(): [] {
    return []
  }

  overload(): [] {
    return []
  }

  async catchUp(revision: number): Promise<void> {
    const copies = this.#nodes.map(({ ranges }) => ranges.metaSettings)
    await Promise.all(copies.map((copy) => copy.until(() => copy.state.revision >= revision)))
  }

  async stop(msMax: number): Promise<void> {
    await Promise.all(this.#nodes.map((node) => stopProcess(this.#it, node, msMax / 1_000)))
  }

  get #nodes(): Node[] {
    return this.machines.flatMap(({ node }) => (node?.isListening ? node : []))
  }
}

/** Stops a process as SIGTERM does. Its machine stays up, so its unsynced writes are kept. */
export async function stopProcess(it: BrokerWorld, node: Node, secondsMax?: number): Promise<void> {
  const { machine } = node
  await node.stop(secondsMax)
  await machine.process.disk(machine.disk).write({ writes: [], sync: true })
  it.kill(machine)
}

/** Whether a process is ready, and has all routes and metadata. A pool waits for this before it uses a worker. */
export function hasStarted(node: Node): boolean {
  return node.ready && node.admin.health().ready && node.dataPlane.parts.dist.ready() && hasCurrentMetadata(node.broker)
}

function reportOf({ mqtt, admin }: Node) {
  return {
    started: true,
    overload: mqtt.health(),
    memoryRefusal: mqtt.memoryRefusal,
    moving: mqtt.redirector.progress,
    get statistics() {
      return admin.statistics()
    },
  }
}

function obey({ mqtt: { redirector } }: Node, command: WorkerCommand): void {
  if (command.type === 'drain') return command.drain === null ? redirector.reopen() : redirector.drain(command.drain)
  if (command.type === 'move') return command.request === null ? redirector.stop() : redirector.begin(command.request)
  throw new Error(`A simulated worker does not support the command "${command.type}"`)
}
