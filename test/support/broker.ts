import { mkdtempSync, rmSync } from 'node:fs'
import { totalmem } from 'node:os'
import { join, resolve } from 'node:path'
import { type Logger, silentLogger } from '../../src/base/logging.ts'
import { type Clock, systemClock } from '../../src/base/time/clock.ts'
import { loadConfig } from '../../src/config/index.ts'
import { openDataDirectory } from '../../src/data-dir/data-dir.ts'
import type { ListenerInfo } from '../../src/node/contract.ts'
import { startNode } from '../../src/node/index.ts'
import { ANY_PORTS } from '../modules/cli/run-cli.ts'
import { CompanionNodes } from './companion-nodes.ts'
import { NodeProcess } from './node-process.ts'
import { until } from './wait.ts'

/** The setting that enables the auth plugin in `auth.js`. */
export const TEST_AUTH = `plugins.auth=${resolve('test/support/auth.js')}`

export interface BrokerOptions {
  /** Settings in the form of `--set`, such as `tenants.default.maximumQos=1`. */
  set?: readonly string[]
  /** If true, runs build/main.js as a child process. Otherwise the node runs in this process. */
  process?: boolean
  /** The logger of an in-process node. By default, nothing is logged. */
  log?: Logger
  /** The clock of an in-process node. */
  clock?: Clock
}

/** A test broker on free ports, with its own data directory. */
export interface TestBroker {
  /** Port of the tcp listener. */
  readonly port: number
  readonly wsPort: number
  /** `http://127.0.0.1:...` */
  readonly api: string
  readonly listeners: readonly ListenerInfo[]
  /** The id of the process that it runs in. */
  readonly pid: number
  /** Its data directory, which CLI commands use to find it. */
  readonly data: string
  stop(): Promise<void>
}

const FREE_PORTS = ANY_PORTS.filter((argument) => argument !== '--set')

export async function startBroker(options: BrokerOptions = {}): Promise<TestBroker> {
  const directory = mkdtempSync('/tmp/flockmq-broker-')
  const data = join(directory, 'data')
  const { set: own = [] } = options
  // Tests of logins call the API without a token, unless they configure one.
  const openApi = own.some((setting) => /\.(auth|requireClientCert)=/.test(setting)) ? ['api.insecure=true'] : []
  const set = ['log.level=warn', ...openApi, ...own]
  const companions = await CompanionNodes.start(set)
  const settings = [`node.data=${data}`, ...FREE_PORTS, ...set, ...(companions?.settings ?? [])]
  const started = options.process ? await startProcess(data, settings) : await startInside(settings, options)
  await companions?.whole()
  return {
    ...started,
    data,
    port: portOf(started.listeners, 'tcp'),
    wsPort: portOf(started.listeners, 'ws'),
    api: started.listeners.find(({ name }) => name === 'api')!.address,
    stop: async () => {
      await started.stop()
      await companions?.end()
      rmSync(directory, { recursive: true, force: true })
    },
  }
}

/** Starts a node in this process with the listeners and the data directory of a configuration file. */
export function startFromFile(file: string, environment: Record<string, string> = {}): Promise<Started> {
  const settings = FREE_PORTS.filter((setting) => !setting.startsWith('mqtt.'))
  return startInside(settings, {}, file, environment)
}

interface Started {
  pid: number
  listeners: readonly ListenerInfo[]
  stop(): Promise<void>
}

async function startInside(
  settings: readonly string[],
  options: BrokerOptions,
  file: string | null = null,
  environment: Record<string, string> = {},
): Promise<Started> {
  const { log = silentLogger, clock = systemClock } = options
  // Report one core, so that the defaults do not depend on the machine's cores.
  const machine = { hostName: 'test', memoryBytes: totalmem(), cores: 1 }
  const load = () => loadConfig({ file, settings, environment, machine })
  const initial = load()
  const { config } = initial
  const directory = openDataDirectory(config.node.data)
  const context = {
    log: { ...log, level: 'info' },
    hostId: directory.hostId,
    dataPath: directory.path,
    version: '1.0.0-test',
    clock,
    ...(file !== null && { configSource: { initial, load } }),
  }
  const node = await startNode(config, context)
  // A founder refuses publishes, and all its feature gates are closed, until it has written its cluster's metadata.
  if (config.cluster.seeds.length === 0) await until('the cluster is founded', () => !node.messagePath.metadata.missing)
  directory.lock.publish(node.listeners.find(({ name }) => name === 'api')!.address)
  return {
    pid: process.pid,
    listeners: node.listeners,
    stop: async () => {
      await node.stop()
      directory.lock.release()
    },
  }
}

async function startProcess(data: string, set: readonly string[]): Promise<Started> {
  const node = new NodeProcess(data, { set })
  await node.start()
  await node.logged(/^ready /m)
  return { pid: node.pid, listeners: node.listeners, stop: async () => void (await node.kill('SIGTERM')) }
}

function portOf(listeners: readonly ListenerInfo[], name: string): number {
  const listener = listeners.find((candidate) => candidate.name === name)
  return listener === undefined ? 0 : Number(/:(\d+)/.exec(listener.address.replace(/^\w+:\/\//, ''))![1])
}
