/** One node, and the five interfaces through which the `growth` benchmark uses it. */
import { execFile } from 'node:child_process'
import { readdirSync, readFileSync } from 'node:fs'
import { resolve } from 'node:path'
import { promisify } from 'node:util'
import { credentials, Client as GrpcClient, Metadata } from '@grpc/grpc-js'
import { loadSync, type ServiceDefinition } from '@grpc/proto-loader'
import type { Browser, Page } from 'playwright-core'
import type { LinkOptions } from '../../../src/loadgen/link.ts'
import { launchBrowser, newTab } from '../../../test/modules/console/browser.ts'
import { freePort } from '../../../test/support/free-ports.ts'
import { flockmqProgram } from '../../harness/brokers/flockmq.ts'
import { LocalCluster } from '../../harness/brokers/local-cluster.ts'
import { until } from '../../harness/until.ts'
import { Client } from './client.ts'

const HOST = '127.0.0.1'
const TOKEN = 'the-token-of-the-growth-benchmark'
/** A view that makes no requests. */
const IDLE_ROUTE = '/topics/receivers'

type Ports = Record<'rpc' | 'login' | 'unused', number>

export interface SiteOptions {
  checkout?: string | undefined
  set: readonly string[]
  nodeOptions: readonly string[]
}

export class Site {
  /** The number of retained topics. All other amounts are fractions of it. */
  readonly size: number
  /** `login` is a listener for stored users. Nothing listens on `unused`. */
  readonly ports: Ports
  readonly #cluster: LocalCluster
  readonly #checkout: string | undefined
  readonly #grpc: GrpcClient
  readonly #protos = loadSync(
    ['mqtt', 'dist', 'inbox', 'retain'].map((name) => `flockmq/${name}/v1/${name}.proto`),
    { includeDirs: [resolve(import.meta.dirname, '../../../proto')], longs: Number },
  )
  readonly #clients = new Set<Client>()
  #console: { browser: Browser; page: Page } | undefined

  private constructor(size: number, cluster: LocalCluster, ports: Ports, checkout: string | undefined) {
    this.size = size
    this.ports = ports
    this.#cluster = cluster
    this.#checkout = checkout
    this.#grpc = new GrpcClient(`${HOST}:${ports.rpc}`, credentials.createInsecure(), { 'grpc.enable_http_proxy': 0 })
  }

  static async start(size: number, { checkout, set, nodeOptions }: SiteOptions): Promise<Site> {
    const ports = { rpc: await freePort(), login: await freePort(), unused: await freePort() }
    const login = ['type=tcp', `host=${HOST}`, `port=${ports.login}`, 'auth=builtin']
    const settings = [`rpc.port=${ports.rpc}`, ...login.map((each) => `mqtt.listeners.login.${each}`), ...set]
    const cluster = await LocalCluster.start({ nodes: 1, set: settings, nodeOptions, checkout, token: TOKEN })
    const site = new Site(size, cluster, ports, checkout)
    await until('the feature gates are open', async () => {
      const { gates } = await site.json<{ gates: { open: boolean; opening: boolean }[] }>('GET /gates')
      return gates.every(({ open, opening }) => open && !opening)
    })
    return site
  }

  async stop(): Promise<void> {
    this.#grpc.close()
    await Promise.all([this.#console?.browser.close(), ...this.#clients.values().map((client) => client.close())])
    await this.#cluster.stop()
  }

  get directory(): string {
    return this.#cluster.target.directory!
  }

  /** The CPU time of the node's threads. The scheduler counts it in nanoseconds, and `cpuMicros` in ticks of 10 ms. */
  threadCpuMs(): Map<string, number> {
    const tasks = `/proc/${this.#cluster.target.pid}/task`
    const times = new Map<string, number>()
    for (const thread of readdirSync(tasks)) {
      try {
        times.set(thread, Number.parseInt(readFileSync(`${tasks}/${thread}/schedstat`, 'latin1'), 10) / 1e6)
      } catch {
        // The thread has ended.
      }
    }
    return times
  }

  /** Connects a client, which stays connected until the node stops. */
  async connect(clientId: string, options: Partial<LinkOptions> = {}): Promise<Client> {
    const client = new Client({ host: HOST, port: this.#cluster.target.port, version: 5, clientId, ...options })
    this.#clients.add(client)
    await client.open()
    return client
  }

  /** Connects a client, lets it work, and disconnects it. */
  async visit(clientId: string, options: Partial<LinkOptions>, work?: (client: Client) => unknown): Promise<void> {
    const client = await this.connect(clientId, options)
    try {
      await work?.(client)
    } finally {
      await client.end()
      this.#clients.delete(client)
    }
  }

  /** @param request a method and a path below `/api/v1`, in which `~` stands for the default tenant */
  async http(request: string, body?: object): Promise<string> {
    const [method, path] = request.replace('~', '/tenants/default').split(' ') as [string, string]
    const headers = { authorization: `Bearer ${TOKEN}`, ...(body && { 'content-type': 'application/json' }) }
    const url = `${this.#cluster.api.url}${path === '/metrics' ? '' : '/api/v1'}${path}`
    const response = await fetch(url, { method, headers, body: body === undefined ? null : JSON.stringify(body) })
    const text = await response.text()
    if (!response.ok) throw new Error(`${request}: ${response.status} ${text}`)
    return text
  }

  async json<Body>(request: string, body?: object): Promise<Body> {
    return JSON.parse(await this.http(request, body)) as Body
  }

  /** Follows `next` to the last page. The request must have a query. */
  async pages(request: string): Promise<void> {
    for (let after: string | null = ''; after !== null;) {
      const cursor: string = after === '' ? '' : `&after=${encodeURIComponent(after)}`
      after = (await this.json<{ next: string | null }>(request + cursor)).next
    }
  }

  /** @param name a service and a method, such as `Retain/Get` */
  grpc(name: string, request: object): Promise<{ next?: string }> {
    const [service, methodName] = name.split('/') as [string, string]
    const methods = this.#protos[`flockmq.${service.toLowerCase()}.v1.${service}`] as ServiceDefinition
    const { path, requestSerialize, responseDeserialize } = methods[methodName]!
    const metadata = new Metadata()
    metadata.set('authorization', `Bearer ${TOKEN}`)
    const input = { tenant: 'default', ...request }
    return new Promise((resolve, reject) =>
      this.#grpc.makeUnaryRequest(path, requestSerialize, responseDeserialize, input, metadata, (error, response) =>
        error ? reject(error) : resolve(response!),
      ),
    )
  }

  async grpcPages(name: string, request: object): Promise<void> {
    let page = await this.grpc(name, request)
    while (page.next) page = await this.grpc(name, { ...request, after: page.next })
  }

  /** Runs a command in the data directory. Its words are separated by spaces. */
  async cli(line: string): Promise<void> {
    const env = { ...process.env, FLOCKMQ_API_URL: this.#cluster.api.url, FLOCKMQ_API_TOKEN: TOKEN }
    const words = [flockmqProgram(this.#checkout), ...line.split(' ')]
    await promisify(execFile)(process.execPath, words, { env, cwd: this.directory, maxBuffer: Infinity }).catch(
      (error: { stdout: string; stderr: string }) => {
        // `status` and `doctor` also exit with a code to report what they have found.
        if (error.stdout === '' || error.stderr !== '') throw error
      },
    )
  }

  /** Starts Chromium if it is not running, and leaves the console on a view that makes no requests. */
  async idleConsole(): Promise<void> {
    if (this.#console === undefined) {
      const browser = await launchBrowser()
      this.#console = { browser, page: await newTab(browser, TOKEN, {}) }
      await this.#console.page.goto(`${this.#cluster.api.url}/console/#${IDLE_ROUTE}`)
      await this.#console.page.locator('.tabs').waitFor()
    }
    await this.view(IDLE_ROUTE)
  }

  /** Opens a view, and resolves after three frames in which nothing was loading. */
  async view(route: string): Promise<void> {
    await this.#console!.page.evaluate(`(async () => {
      location.hash = ${JSON.stringify(route)}
      for (let frames = 0; frames < 3; frames = document.querySelector('.loading') === null ? frames + 1 : 0)
        await new Promise(requestAnimationFrame)
      const failure = /(Could not load this|Not found|No such page).*/i.exec(document.body.innerText)
      if (failure !== null) throw new Error(failure[0])
    })()`)
  }

  async closeConsole(): Promise<void> {
    await this.#console?.browser.close()
    this.#console = undefined
  }
}
