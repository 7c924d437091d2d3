/** Runs a cluster of NATS servers with JetStream file storage and MQTT listeners. Requires `nats-server` on the PATH. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { cpuMicros } from '../../../src/loadgen/proc.ts'
import type { Target } from '../../../src/loadgen/spec.ts'
import { freePort } from '../../../test/support/free-ports.ts'
import { type Child, startPinned } from '../child.ts'
import { until } from '../until.ts'
import { removeDirectory, temporaryDirectory } from './index.ts'
import { type Accounts, DEVICE_RULES } from './security.ts'

const HOST = '127.0.0.1'
const REPLICAS = 3
/** The JetStream stream in which NATS keeps the QoS 1 messages that an MQTT session has yet to receive. */
const MQTT_STREAM = '$MQTT_msgs'

/** The fields of the monitoring page `/jsz` that are used here. */
interface JetStreamPage {
  meta_cluster?: { leader?: string }
  account_details?: {
    stream_detail?: { name: string; config: { storage: string; num_replicas: number }; state: { messages: number } }[]
  }[]
}

export interface NatsOptions {
  /** Default 3. Messages are stored on at most three. */
  servers?: number
  /** Requires these logins, and TLS for clients and between the servers. */
  accounts?: Accounts
  /** Syncs every write before it is acknowledged. By default, NATS syncs every two minutes. */
  syncsAlways?: boolean
}

export class NatsCluster {
  readonly #servers: { child: Child; target: Target }[] = []

  static async start(options: NatsOptions = {}): Promise<NatsCluster> {
    const nats = new NatsCluster()
    try {
      await nats.#start(options)
      return nats
    } catch (cause) {
      const output = nats.#servers.map(({ child }) => child.output()).join('\n')
      await nats.stop()
      throw new Error(`Cannot start NATS. Its output:\n${output}`, { cause })
    }
  }

  get targets(): Target[] {
    return this.#servers.map(({ target }) => target)
  }

  get target(): Target {
    const [first, ...others] = this.targets
    return { ...first!, others }
  }

  cpuMicros(): number {
    return this.#servers.reduce((sum, { child }) => sum + (cpuMicros(child.pid) ?? 0), 0)
  }

  /** Returns the number of messages that the servers have sent to each other. */
  async routedMessages(): Promise<number> {
    let sum = 0
    for (const { apiPort } of this.targets) {
      const response = await fetch(`http://${HOST}:${apiPort}/routez`)
      const { routes } = (await response.json()) as { routes: { out_msgs: number }[] }
      for (const route of routes) sum += route.out_msgs
    }
    return sum
  }

  /** Waits until every server has exactly this many MQTT messages in a replicated file store. */
  async untilStored(messages: number): Promise<void> {
    await until(`every NATS server has stored ${messages} messages`, async () => {
      return (await this.#pages()).every((page) => {
        const streams = page?.account_details?.flatMap((account) => account.stream_detail ?? [])
        const stream = streams?.find(({ name }) => name === MQTT_STREAM)
        const isReplicatedFile = stream?.config.storage === 'file' && stream.config.num_replicas === REPLICAS
        return isReplicatedFile && stream.state.messages === messages
      })
    })
  }

  async stop(): Promise<void> {
    await Promise.all(this.#servers.map(({ child }) => child.stop()))
    for (const { target } of this.#servers) removeDirectory(target.directory!)
  }

  async #start({ servers = REPLICAS, accounts, syncsAlways }: NatsOptions): Promise<void> {
    const tls = accounts && { cert_file: accounts.setup.cert, key_file: accounts.setup.key, ca_file: accounts.setup.ca }
    const routePorts: number[] = []
    while (routePorts.length < servers) routePorts.push(await freePort())
    for (const [i, routePort] of routePorts.entries()) {
      const directory = temporaryDirectory(`nats${i + 1}`)
      const [clientPort, port, apiPort] = [await freePort(), await freePort(), await freePort()]
      const routes = routePorts.map((each) => `nats://${HOST}:${each}`)
      const config = {
        server_name: `nats${i + 1}`,
        listen: `${HOST}:${clientPort}`,
        http: `${HOST}:${apiPort}`,
        jetstream: {
          store_dir: directory,
          sync_interval: syncsAlways ? 'always' : undefined,
          // Each QoS 1 subscription is a consumer of one stream, and NATS allows only 1,000 by default.
          limits: { default_max_consumers: -1 },
        },
        cluster: servers > 1 ? { name: 'bench', listen: `${HOST}:${routePort}`, routes, tls } : undefined,
        mqtt: { listen: `${HOST}:${port}`, stream_replicas: Math.min(servers, REPLICAS), tls },
        authorization: accounts && { users: natsUsers(accounts) },
      }
      const file = join(directory, 'nats.conf')
      writeFileSync(file, JSON.stringify(config, null, 2))
      const child = startPinned(null, 'nats-server', ['-c', file])
      this.#servers.push({ child, target: { host: HOST, port, pid: child.pid, apiPort, directory } })
    }
    await until('JetStream has a leader', async () => {
      if (this.#servers.some(({ child }) => child.process.exitCode !== null)) throw new Error('A server has exited')
      if (servers === 1) return this.#servers[0]!.child.output().includes('Server is ready')
      return (await this.#pages()).every((page) => page?.meta_cluster?.leader)
    })
  }

  #pages(): Promise<(JetStreamPage | null)[]> {
    const pageOf = async ({ apiPort }: Target) => {
      const response = await fetch(`http://${HOST}:${apiPort}/jsz?streams=true&config=true`)
      return (await response.json()) as JetStreamPage
    }
    return Promise.all(this.#servers.map(({ target }) => pageOf(target).catch(() => null)))
  }
}

/**
 * Returns the users of a NATS configuration, with the devices' rules as permissions. The passwords are in plain text,
 * because NATS's only hash is bcrypt, which costs far more than FlockMQ's check of a generated secret.
 */
export function natsUsers({ devices, backEnd }: Pick<Accounts, 'devices' | 'backEnd'>): object[] {
  const users = devices.map(({ clientId, username, password }) => {
    const subjects = (wanted: string) =>
      DEVICE_RULES.filter(({ action }) => action === wanted).flatMap(({ filter }) => {
        const subject = filter.replace('%c', clientId).replaceAll('/', '.')
        // An MQTT "#" also matches its parent level, and a NATS ">" does not.
        return subject.endsWith('.#') ? [subject.replace('#', '>'), subject.slice(0, -2)] : [subject]
      })
    // NATS delivers QoS 1 messages through subjects of its own.
    const permissions = { publish: subjects('publish'), subscribe: [...subjects('subscribe'), '$MQTT.sub.>'] }
    return { user: username, password, permissions }
  })
  return [...users, { user: backEnd.username, password: backEnd.password.toString() }]
}
