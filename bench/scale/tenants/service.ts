/** A secured cluster of three nodes, whose tenants sign up through the HTTP API. */
import { randomBytes } from 'node:crypto'
import { writeFileSync } from 'node:fs'
import { Agent, type IncomingMessage, request } from 'node:http'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { disconnectPacket } from '../../../src/loadgen/codec.ts'
import type { LinkOptions } from '../../../src/loadgen/link.ts'
import { COLLECT_ON_SIGNAL } from '../../harness/brokers/heap.ts'
import { temporaryDirectory } from '../../harness/brokers/index.ts'
import { LocalCluster, type LocalClusterNode } from '../../harness/brokers/local-cluster.ts'
import { initSecure, runProgram } from '../../harness/brokers/security.ts'
import { TimedClient } from '../../harness/clients/timed-client.ts'
import { until } from '../../harness/until.ts'
import { multiplyBackup } from './copies.ts'

export interface ServiceOptions {
  set: readonly string[]
  checkout?: string
}

interface Secret {
  password?: string
}

export const NODES = 3
/** Shorter than the default, so that the usage of new tenants is stored soon, and idling includes several flushes. */
const FLUSH_SECONDS = 3
export const WAIT_MS_MAX = 300_000
const SIGN_UPS_IN_FLIGHT = 240
const PROGRESS_EVERY = 2_500
const ATTEMPTS_MAX = 10
const RETRY_MS = 1_000
const PUBACK_MS_MAX = 30_000
/** One tenant in this many also has a rule, a stream and a group. */
const EXTRAS_EVERY = 500
/** The rates are high enough that they never slow the busy tenant. */
const QUOTAS = {
  connectionsMax: 1_000,
  persistentSessionsMax: 1_000,
  persistentSessionBytesMax: '100Mi',
  persistentSubscriptionsMax: 10_000,
  transientSubscriptionsMax: 10_000,
  retainTopicsMax: 1_000,
  retainBytesMax: '10Mi',
  connectsPerSecondMax: 1_000,
  inboundMessagesPerSecondMax: 10_000_000,
  inboundBytesPerSecondMax: '1Gi',
}

/** The names do not sort in the order of sign-up. */
export function tenantName(index: number): string {
  return `customer-${(Math.imul(index, 0x9e3779b1) >>> 0).toString(16).padStart(8, '0')}`
}

export class Service {
  readonly cluster: LocalCluster
  /** The number of tenants whose sign-up has begun. */
  tenants = 0
  /** The requests and connections that failed and were retried. */
  retries = 0
  readonly #checkout: string | undefined
  readonly #agent = new Agent({ keepAlive: true, timeout: WAIT_MS_MAX })
  readonly #passwords = new Map<number, string>()

  private constructor(cluster: LocalCluster, checkout: string | undefined) {
    this.cluster = cluster
    this.#checkout = checkout
  }

  static async start({ set, checkout }: ServiceOptions): Promise<Service> {
    const plain = ['mqtt.listeners.tcp.enabled=true', 'mqtt.listeners.tcp.host=127.0.0.1']
    const cluster = await LocalCluster.start({
      nodes: NODES,
      set: ['plugins.tenantFromUser=true', `usage.flushSeconds=${FLUSH_SECONDS}`, ...plain, ...set],
      nodeOptions: COLLECT_ON_SIGNAL,
      checkout,
      tlsConfig: (await initSecure(checkout)).config,
      token: randomBytes(32).toString('hex'),
      msMax: WAIT_MS_MAX,
    })
    return new Service(cluster, checkout)
  }

  /** Signs up many tenants concurrently. Their devices connect without TLS, which saves minutes of handshakes. */
  async growTo(tenants: number): Promise<void> {
    const work = async () => {
      while (this.tenants < tenants) {
        const index = await this.signUp({ tls: false })
        if ((index + 1) % PROGRESS_EVERY === 0) process.stderr.write(`${index + 1} tenants have signed up\n`)
        if (index % EXTRAS_EVERY === 1) await this.#addExtras(index)
      }
    }
    await Promise.all(Array.from({ length: SIGN_UPS_IN_FLIGHT }, work))
  }

  /** Adds copies of the first tenant by a restore. They have its password. */
  async copyTo(tenants: number): Promise<void> {
    const indexes = Array.from({ length: tenants - this.tenants }, () => this.tenants++)
    if (indexes.length === 0) return
    const file = join(temporaryDirectory('copies'), 'copies.backup')
    await this.cli('backup', file, '--tenant', tenantName(0))
    await multiplyBackup(file, indexes.map(tenantName))
    await this.cli('restore', file, '--keep-serving', '--quiet')
    for (const index of indexes) {
      this.#passwords.set(index, this.#passwords.get(0)!)
      if (index % EXTRAS_EVERY === 1) await this.#addExtras(index)
    }
  }

  /** Creates a tenant's quotas, role, user, token, persistent session and retained message. Returns its index. */
  async signUp({ tls }: { tls: boolean }): Promise<number> {
    const index = this.tenants++
    const node = this.cluster.nodes[index % NODES]!
    const path = `/tenants/${tenantName(index)}`
    const rules = [{ effect: 'allow', action: 'both', topics: ['site/#', 'cmd/%c/#'] }]
    const user = { name: 'device', roles: ['device'], generatePassword: true }
    await Promise.all([
      this.call('PUT', `${path}/settings`, { settings: QUOTAS }, node),
      this.call('PUT', `${path}/roles/device`, { rules }, node),
      this.call('POST', `${path}/tokens`, { name: 'owner', role: 'admin' }, node),
    ])
    const created = await this.call<Secret>('POST', `${path}/users`, user, node)
    // A retry that finds the user already created gets no secret.
    const { password } = created.password
      ? created
      : await this.call<Secret>('PUT', `${path}/users/device`, { generatePassword: true }, node)
    this.#passwords.set(index, password!)
    await this.#retried(() => storeDeviceData(this.login(index, node, tls)))
    return index
  }

  login(index: number, { target, tlsPort }: LocalClusterNode, tls = true): Omit<LinkOptions, 'clientId'> {
    const [username, password] = [`${tenantName(index)}/device`, Buffer.from(this.#passwords.get(index)!)]
    return { host: target.host, port: tls ? tlsPort : target.port, tls, version: 4, username, password }
  }

  /** Sends a request as the operator. It avoids `fetch`, which would take as much CPU time as the node does. */
  async call<Result>(method: string, path: string, body?: object, node = this.cluster.nodes[0]!): Promise<Result> {
    const { host, apiPort: port } = node.target
    const headers = {
      authorization: `Bearer ${this.cluster.api.token}`,
      ...(body && { 'content-type': 'application/json' }),
    }
    const { status, text } = await this.#retried(async (isRetry) => {
      const response = await new Promise<IncomingMessage>((resolve, reject) => {
        request({ host, port, method, path: `/api/v1${path}`, headers, agent: this.#agent }, resolve)
          .on('error', reject)
          .end(body && JSON.stringify(body))
      })
      const [status, text] = [response.statusCode!, Buffer.concat(await response.toArray()).toString()]
      if (status === 503 || status === 504) throw new Error(`${method} ${path}: ${status} ${text}`)
      return { status: isRetry && method === 'POST' && status === 409 ? 200 : status, text }
    })
    if (status >= 300) throw new Error(`${method} ${path}: ${status} ${text}`)
    return JSON.parse(text)
  }

  /** Waits until the usage and audit entries of earlier requests are stored. */
  async settle(): Promise<void> {
    const committed = () =>
      this.cluster.metric('flockmq_range_commit_index', 'cluster-1', this.cluster.nodes.slice(0, 1))
    let last = await committed()
    const isQuiet = async () => {
      const before = last
      await delay((FLUSH_SECONDS + 1) * 1_000)
      last = await committed()
      return last === before
    }
    await until('the metadata no longer changes', isQuiet, WAIT_MS_MAX)
  }

  async cli(...words: string[]): Promise<void> {
    const { url, token } = this.cluster.api
    const file = join(temporaryDirectory('token'), 'token')
    writeFileSync(file, token!, { mode: 0o600 })
    await runProgram(this.#checkout, [...words, '--api', url, '--token-file', file])
  }

  async stop(): Promise<void> {
    this.#agent.destroy()
    await this.cluster.stop()
  }

  async #retried<Result>(run: (isRetry: boolean) => Promise<Result>): Promise<Result> {
    for (let attempt = 1; ; attempt++) {
      try {
        return await run(attempt > 1)
      } catch (error) {
        if (attempt === ATTEMPTS_MAX) throw error
        if (this.retries++ % 100 === 0) process.stderr.write(`Retrying after ${error}\n`)
        await delay(RETRY_MS)
      }
    }
  }

  async #addExtras(index: number): Promise<void> {
    const path = `/tenants/${tenantName(index)}`
    const rule = { name: 'stamp', filter: 'site/#', set: { userProperties: { sender: '{clientId}' } } }
    await this.call('PUT', `${path}/rules`, { rules: [rule] })
    await this.call('POST', `${path}/streams`, { name: 'history', filters: ['site/#'] })
    await this.call('POST', `${path}/declared-groups`, { name: 'workers', filter: 'site/#' })
  }
}

async function storeDeviceData(login: Omit<LinkOptions, 'clientId'>): Promise<void> {
  const device = new TimedClient({ ...login, clientId: 'device', clean: false })
  try {
    await device.open()
    await device.subscribe(['cmd/device/#'], 1)
    const tookMs = await Promise.race([device.publish('site/state', true), delay(PUBACK_MS_MAX, null, { ref: false })])
    if (tookMs === null) throw new Error('A retained message was not acknowledged')
  } finally {
    await device.close(disconnectPacket)
  }
}
