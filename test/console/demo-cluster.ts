import { pbkdf2Sync, randomBytes } from 'node:crypto'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { connectAsync, type IClientOptions, type MqttClient } from 'mqtt'
import { ANY_PORTS, type CliProcess, spawnCli } from '../cli/run-cli.ts'
import { freePorts } from '../support/free-ports.ts'

/** The admin token. The nodes listen only on loopback. */
export const TOKEN = 'console-demo-token'
export const PASSWORD = 'demo-password'
const WAIT_MS = 60_000
/** The ports that a node keeps when it restarts. */
const KEPT_PORTS = ['api.port', 'mqtt.listeners.tcp.port', 'cluster.port']

export interface DemoNode {
  name: string
  /** `http://127.0.0.1:...` */
  api: string
  /** `mqtt://127.0.0.1:...` */
  mqtt: string
  /** The address that other nodes join. */
  seed: string
  process: CliProcess
}

export interface ConnectOptions extends IClientOptions {
  tenant?: string
  /** A user with the role `all`, who is created on first use. */
  user?: string
  /** The index of the node. */
  node?: number
}

/** Three broker processes, n1 to n3, with stored users and an API token. The demo and the browser tests use it. */
export class DemoCluster {
  readonly nodes: DemoNode[] = []
  readonly #directory = mkdtempSync(join(tmpdir(), 'flockmq-console-'))
  readonly #processes: CliProcess[] = []
  readonly #clients: MqttClient[] = []
  readonly #created = new Map<string, Promise<unknown>>()
  readonly #reconnectMs: number

  /** @param reconnectMs the delay before a client reconnects. With 0, it stays disconnected. */
  constructor(reconnectMs = 0) {
    this.#reconnectMs = reconnectMs
  }

  /** Resolves when every range has three voters. With `isSingle`, only n1 is started. */
  async start(isSingle = false): Promise<void> {
    // The system could give an ephemeral port to another process while its node is down.
    const free = await freePorts(3 * KEPT_PORTS.length)
    const portsOf = (node: number) => KEPT_PORTS.map((key, i) => `${key}=${free[node * KEPT_PORTS.length + i]}`)
    this.nodes.push(await this.#spawn('n1', portsOf(0)))
    if (isSingle) return
    const seeds = `cluster.seeds=[${this.nodes[0]!.seed}]`
    const others = [1, 2].map((node) => this.#spawn(`n${node + 1}`, [seeds, ...portsOf(node)]))
    this.nodes.push(...(await Promise.all(others)))
    await retry(async () => {
      type Range = { leader: object | null; replicas: { kind: string }[] }
      const { ranges } = await this.api<{ ranges: Range[] }>('GET', '/ranges')
      const isWhole = ({ leader, replicas }: Range) =>
        leader !== null && replicas.filter(({ kind }) => kind === 'voter').length === 3
      if (ranges.length < 4 || !ranges.every(isWhole)) throw new Error('The ranges do not have three voters each')
    })
  }

  /** Calls a path under /api/v1 on n1 as an admin. Rejects if the response is an error. */
  async api<Result = unknown>(method: string, path: string, body?: object): Promise<Result> {
    const response = await fetch(`${this.nodes[0]!.api}/api/v1${path}`, {
      method,
      headers: { authorization: `Bearer ${TOKEN}`, 'content-type': 'application/json' },
      body: body === undefined ? null : JSON.stringify(body),
    })
    if (!response.ok) throw new Error(`${method} ${path}: ${response.status} ${await response.text()}`)
    return (await response.json()) as Result
  }

  /** Creates a stored token that n1 accepts, and returns its secret. */
  async createToken(name: string, role: string, tenant?: string): Promise<string> {
    const path = tenant === undefined ? '/tokens' : `/tenants/${tenant}/tokens`
    const { token } = await this.api<{ token: string }>('POST', path, { name, role })
    await retry(async () => {
      const response = await fetch(`${this.nodes[0]!.api}/api/v1/whoami`, {
        headers: { authorization: `Bearer ${token}` },
      })
      if (!response.ok) throw new Error(await response.text())
    })
    return token
  }

  /** Connects an MQTT 5 client, which is closed when the cluster stops. */
  async connect(clientId: string, options: ConnectOptions = {}): Promise<MqttClient> {
    const { tenant = 'default', user = 'device', node = 0, ...rest } = options
    const rules = [{ effect: 'allow', action: 'both', topics: ['#'] }]
    await this.#once(tenant, () => this.api('PUT', `/tenants/${tenant}/roles/all`, { rules }))
    await this.#once(`${tenant}/${user}`, () =>
      this.api('POST', `/tenants/${tenant}/users`, { name: user, passwordHash: cheapHash(), roles: ['all'] }),
    )
    const login = { clientId, username: `${tenant}/${user}`, password: PASSWORD }
    // The node may not have received the new user yet.
    const client = await retry(() =>
      connectAsync(
        this.nodes[node]!.mqtt,
        { protocolVersion: 5, reconnectPeriod: this.#reconnectMs, ...login, ...rest },
        false,
      ),
    )
    client.on('error', () => {})
    this.#clients.push(client)
    return client
  }

  async kill(index: number): Promise<void> {
    const { process } = this.nodes[index]!
    process.kill('SIGKILL')
    await process.finished
  }

  /** Starts a killed node again, on its previous API, MQTT and gossip ports. */
  async restart(index: number): Promise<void> {
    const { name, api, mqtt, seed } = this.nodes[index]!
    const ports = [api, mqtt, seed].map((address, i) => `${KEPT_PORTS[i]}=${address.split(':').at(-1)}`)
    this.nodes[index] = await this.#spawn(name, ports)
  }

  async stop(): Promise<void> {
    for (const client of this.#clients) client.end(true)
    for (const process of this.#processes) process.kill('SIGKILL')
    await Promise.all(this.#processes.map(({ finished }) => finished))
    rmSync(this.#directory, { recursive: true, force: true })
  }

  #once(key: string, create: () => Promise<unknown>): Promise<unknown> {
    if (!this.#created.has(key)) this.#created.set(key, create())
    return this.#created.get(key)!
  }

  async #spawn(name: string, settings: readonly string[]): Promise<DemoNode> {
    const all = [`node.name=${name}`, `api.token=${TOKEN}`, 'plugins.auth=builtin', 'log.level=warn', ...settings]
    const flags = all.flatMap((setting) => ['--set', setting])
    const process = await spawnCli(['start', '--data', join(this.#directory, name), ...ANY_PORTS, ...flags])
    this.#processes.push(process)
    await process.waitFor(/^ready /m)
    const addressOf = (listener: string) =>
      new RegExp(`^listening {2}${listener} \\S+ (\\S+)$`, 'm').exec(process.stdout)![1]!
    const mqtt = `mqtt://127.0.0.1:${addressOf('tcp').split(':').at(-1)}`
    return { name, api: addressOf('api'), mqtt, seed: addressOf('cluster'), process }
  }
}

/** Hashes PASSWORD with few iterations, so that many clients can connect quickly. */
function cheapHash(): string {
  const salt = randomBytes(12)
  return `$7$101$${salt.toString('base64')}$${pbkdf2Sync(PASSWORD, salt, 101, 64, 'sha512').toString('base64')}`
}

async function retry<Result>(attempt: () => Promise<Result>): Promise<Result> {
  for (const deadline = Date.now() + WAIT_MS; ; await delay(100)) {
    try {
      return await attempt()
    } catch (error) {
      if (Date.now() > deadline) throw error
    }
  }
}
