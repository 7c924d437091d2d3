/** Starts the broker under test on a free port with its own data directory, and stops it after the run. */
import { mkdtempSync, rmSync } from 'node:fs'
import { connect } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { BrokerName, Spec, Target } from '../../../src/loadgen/spec.ts'
import { freePort } from '../../../test/support/free-ports.ts'
import { launchFlockmq } from './flockmq.ts'
import type { Launch, Launched } from './launcher.ts'
import { launchMosquitto } from './mosquitto.ts'
import { launchAedes, launchCeiling } from './peer.ts'

export interface BrokerOptions {
  name: BrokerName
  host: string
  /** MQTT port of an external broker. `pid` is its process id. */
  port: number
  pid: number
  /** HTTP port of an external FlockMQ; 0 when it has none. */
  apiPort: number
  /** `--set` arguments for FlockMQ. */
  set: string[]
  /** Extra lines for mosquitto.conf. */
  mosquittoConf: string[]
  /** Run FlockMQ on all cores instead of one. Default false. */
  allCores?: boolean
  /** Run FlockMQ at the highest priority. Default false. */
  first?: boolean
  /** The directory of another built FlockMQ checkout to run instead of this one. */
  checkout?: string | undefined
}

/** The options of a broker that the harness starts itself, with default settings. */
export const LOCAL_BROKER: Omit<BrokerOptions, 'name'> = {
  host: '127.0.0.1',
  port: 0,
  pid: 0,
  apiPort: 0,
  set: [],
  mosquittoConf: [],
}

export interface Broker {
  target: Target
  stop(): Promise<void>
}

export interface RunningBroker extends Broker {
  output(): string
  running(): boolean
}

const launchers: Partial<Record<BrokerName, (launch: Launch) => Promise<Launched>>> = {
  flockmq: launchFlockmq,
  mosquitto: launchMosquitto,
  aedes: launchAedes,
  ceiling: launchCeiling,
}

const directories = new Set<string>()
process.once('exit', () => {
  for (const directory of directories) rmSync(directory, { recursive: true, force: true, maxRetries: 5 })
})
const listenTimeoutMs = 15_000

/** Returns why the broker cannot run the spec, or null if it can. */
export function unsupported(name: BrokerName, spec: Spec): string | null {
  if (spec.tls && (!['flockmq', 'external'].includes(name) || ['start', 'restart'].includes(spec.scenario))) {
    return 'TLS needs FlockMQ or an external broker, and is not supported by start and restart'
  }
  if (name === 'aedes' && spec.scenario.endsWith('shared')) return 'aedes has no shared subscriptions'
  if (
    name === 'ceiling' &&
    (spec.qos > 0 || !['pairs', 'fan-out', 'latency', 'connect', 'flood'].includes(spec.scenario))
  ) {
    return 'ceiling forwards QoS 0 to exact topics only'
  }
  return null
}

/** Starts the broker without waiting for it to listen. If a data directory is given, it is not removed on stop. */
export async function launch(options: BrokerOptions, kept?: string): Promise<RunningBroker> {
  const launcher = launchers[options.name]
  if (!launcher) {
    const { host, port, pid, apiPort } = options
    const nothing = { stop: () => Promise.resolve(), output: () => '', running: () => true }
    return { target: { host, port, pid, apiPort, directory: null }, ...nothing }
  }
  const directory = kept ?? temporaryDirectory(options.name)
  const port = await freePort()
  const { allCores = false, first = false, set, mosquittoConf, checkout } = options
  const { child, apiPort } = await launcher({ port, directory, allCores, first, set, mosquittoConf, checkout })
  const stop = async () => {
    await child.stop()
    if (kept === undefined) removeDirectory(directory)
  }
  const running = () => child.process.exitCode === null && child.process.signalCode === null && child.pid !== 0
  const target = { host: '127.0.0.1', port, pid: child.pid, apiPort, directory }
  return { target, stop, output: child.output, running }
}

/** Creates a temporary directory, which is removed at exit if not before. */
export function temporaryDirectory(name: string): string {
  const directory = mkdtempSync(join(tmpdir(), `bench-${name}-`))
  directories.add(directory)
  return directory
}

export function removeDirectory(directory: string): void {
  rmSync(directory, { recursive: true, force: true })
  directories.delete(directory)
}

/** Starts the broker and waits until its MQTT port, and its HTTP port if it has one, accept connections. */
export async function startBroker(options: BrokerOptions): Promise<RunningBroker> {
  const broker = await launch(options)
  const deadline = performance.now() + listenTimeoutMs
  const { host, port, apiPort } = broker.target
  while (!((await listens(host, port)) && (apiPort === 0 || (await listens(host, apiPort))))) {
    if (broker.running() && performance.now() < deadline) {
      await new Promise((resolve) => setTimeout(resolve, 20))
      continue
    }
    await broker.stop()
    throw new Error(`Cannot start broker "${options.name}": it is not listening. Its output:\n${broker.output()}`)
  }
  return broker
}

function listens(host: string, port: number): Promise<boolean> {
  return new Promise((resolve) => {
    const socket = connect({ host, port })
    const settle = (answer: boolean) => {
      socket.destroy()
      resolve(answer)
    }
    socket.once('connect', () => settle(true))
    socket.once('error', () => settle(false))
  })
}
