import { pbkdf2Sync, randomBytes } from 'node:crypto'
import { connectAsync, type IClientOptions, type MqttClient } from 'mqtt'
import { Fleet } from '../../support/fleet.ts'
import { repeatIfAllowed } from '../../support/repeat.ts'
import { until } from '../../support/wait.ts'

/** The admin token. The nodes listen only on loopback. */
export const TOKEN = 'console-demo-token'
export const PASSWORD = 'demo-password'

export interface ConnectOptions extends IClientOptions {
  tenant?: string
  /** A user with the role `all`, who is created on first use. */
  user?: string
  /** The index of the node. */
  node?: number
}

/** Three broker processes, n1 to n3, with stored users and an API token. The demo and the browser tests use it. */
export class DemoCluster {
  readonly #fleet = new Fleet({
    engine: 'auto',
    keepsPorts: true,
    token: TOKEN,
    set: [`api.token=${TOKEN}`, 'plugins.auth=builtin', 'log.level=warn', 'usage.flushSeconds=5'],
  })
  readonly nodes = this.#fleet.nodes
  readonly #clients: MqttClient[] = []
  readonly #created = new Map<string, Promise<unknown>>()
  readonly #reconnectMs: number

  /** @param reconnectMs the delay before a client reconnects. With 0, it stays disconnected. */
  constructor(reconnectMs = 0) {
    this.#reconnectMs = reconnectMs
  }

  /** Resolves when every range has three voters. With `isSingle`, only n1 is started. */
  async start(isSingle = false): Promise<void> {
    for (const node of await this.#fleet.star(isSingle ? 1 : 3)) await node.logged(/^ready /m)
    if (isSingle) return
    await until(async () => {
      type Range = { leader: object | null; replicas: { kind: string }[] }
      const { ranges } = await this.api<{ ranges: Range[] }>('GET', '/ranges')
      const isWhole = ({ leader, replicas }: Range) =>
        leader !== null && replicas.filter(({ kind }) => kind === 'voter').length === 3
      if (ranges.length < 4 || !ranges.every(isWhole)) throw new Error('The ranges do not have three voters each')
    })
  }

  /** Calls a path under /api/v1 on n1 as an admin. Rejects if the response is an error. */
  api<Result = unknown>(method: string, path: string, body?: object): Promise<Result> {
    return this.nodes[0]!.call(method, path, body)
  }

  /** Creates a stored token that n1 accepts, and returns its secret. */
  async createToken(name: string, role: string, tenant?: string): Promise<string> {
    const path = tenant === undefined ? '/tokens' : `/tenants/${tenant}/tokens`
    const { token } = await this.api<{ token: string }>('POST', path, { name, role })
    await until(async () => {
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
    // The node may not have received the new user yet. MQTT 3.x reports that with the codes 4 and 5.
    const client = await repeatIfAllowed(
      () =>
        connectAsync(
          this.nodes[node]!.mqttUrl,
          { protocolVersion: 5, reconnectPeriod: this.#reconnectMs, ...login, ...rest },
          false,
        ),
      [4, 5, 0x86, 0x87, 'DISCONNECTED'],
    )
    client.on('error', () => {})
    this.#clients.push(client)
    return client
  }

  async kill(index: number): Promise<void> {
    await this.nodes[index]!.kill()
  }

  /** Starts a killed node again, on its previous ports. */
  async restart(index: number): Promise<void> {
    const node = this.nodes[index]!
    await node.start()
    await node.logged(/^ready /m)
  }

  async stop(): Promise<void> {
    for (const client of this.#clients) client.end(true)
    await this.#fleet.end()
  }

  #once(key: string, create: () => Promise<unknown>): Promise<unknown> {
    if (!this.#created.has(key)) this.#created.set(key, create())
    return this.#created.get(key)!
  }
}

/** Hashes PASSWORD with few iterations, so that many clients can connect quickly. */
function cheapHash(): string {
  const salt = randomBytes(12)
  return `$7$101$${salt.toString('base64')}$${pbkdf2Sync(PASSWORD, salt, 101, 64, 'sha512').toString('base64')}`
}
