/** The clients of the `slow-node` benchmark: a load of persistent messages, and probes that time single requests. */
import type { Socket } from 'node:net'
import { setTimeout as delay } from 'node:timers/promises'
import { connectAsync, type IClientOptions, type MqttClient } from 'mqtt'
import { medianOf } from '../../harness/report.ts'

export const REQUESTS = ['connect', 'subscribe', 'stored', 'retained', 'live'] as const
type Request = (typeof REQUESTS)[number]

export interface Measurement {
  /** Persistent messages received per second. */
  rate: number
  /** The median time of each kind of request, in ms. NaN if none succeeded. */
  mediansMs: Record<Request, number>
  longestMs: number
  failed: number
}

const PAIRS = 16
/** The publishes in flight per pair under a saturating load. Otherwise there is one, and a pause after it. */
const WINDOW = 8
const PUBLISH_EVERY_MS = 80
const PROBE_EVERY_MS = 200
const REQUEST_MS_MAX = 5_000
/** The clients that begin on the faulty node, and go to another when they are disconnected. */
const RESIDENTS = 30
const RECONNECT_MS = 100
const KEEPALIVE_SECONDS = 5
const PERSISTENT: IClientOptions = { clean: false, properties: { sessionExpiryInterval: 600 } }
const PAYLOAD_BYTES = 64

export class Clients {
  /** The connections to measured nodes that have ended. */
  disconnects = 0
  readonly #urls: readonly string[]
  readonly #open = new Set<MqttClient>()
  readonly #acknowledged = new Set<number>()
  readonly #received = new Set<number>()
  /** Each resolves when its request has ended, even by a failure or timeout. */
  #timings: Promise<{ request: Request; ms: number }>[] = []
  #failed = 0
  #sent = 0
  #isLoading = true
  #isStopped = false

  /** @param urls the nodes whose clients are measured */
  constructor(urls: readonly string[]) {
    this.#urls = urls
  }

  /** @param homes where the subscribers of the live messages connect, in the order in which they try the nodes */
  async start(saturates: boolean, homes: readonly string[]): Promise<void> {
    for (let i = 0; i < RESIDENTS; i++) await this.#reside(`resident${i}`, i === 0 ? 'live' : `cmd/${i}`, homes)
    for (let pair = 0; pair < PAIRS; pair++) {
      const subscriber = await this.#stay(pair, `subscriber${pair}`, PERSISTENT)
      subscriber.on('message', (_topic, payload) => this.#received.add(Number(payload.toString())))
      await subscriber.subscribeAsync(`data/${pair}`, { qos: 1 })
      const publisher = await this.#stay(pair + 1, `publisher${pair}`, {})
      for (let i = 0; i < (saturates ? WINDOW : 1); i++) void this.#load(publisher, `data/${pair}`, saturates)
    }
    const offline = await this.#connect(this.#urls[0]!, 'offline', PERSISTENT)
    await offline.subscribeAsync('stored', { qos: 1 })
    await offline.endAsync()
    void this.#probe()
  }

  async measure(ms: number): Promise<Measurement> {
    const [receivedBefore, failedBefore] = [this.#received.size, this.#failed]
    this.#timings = []
    await delay(ms)
    const rate = ((this.#received.size - receivedBefore) * 1_000) / ms
    const timings = await Promise.all(this.#timings)
    const median = (request: Request): number =>
      medianOf(timings.flatMap((timing) => (timing.request === request ? timing.ms : [])))
    return {
      rate,
      mediansMs: Object.fromEntries(REQUESTS.map((request) => [request, median(request)])) as Record<Request, number>,
      longestMs: Math.max(0, ...timings.map((timing) => timing.ms)),
      failed: this.#failed - failedBefore,
    }
  }

  /** Ends the load, and returns the number of acknowledged messages that do not arrive within `msMax`. */
  async countLost(msMax: number): Promise<number> {
    this.#isLoading = false
    const missing = (): number => [...this.#acknowledged].filter((id) => !this.#received.has(id)).length
    for (const endMs = performance.now() + msMax; missing() > 0 && performance.now() < endMs;) await delay(250)
    return missing()
  }

  stop(): void {
    this.#isLoading = false
    this.#isStopped = true
    for (const client of this.#open) client.end(true)
  }

  async #connect(url: string, clientId: string, options: IClientOptions): Promise<MqttClient> {
    const common = { protocolVersion: 5, reconnectPeriod: 0, connectTimeout: REQUEST_MS_MAX } as const
    const client = await connectAsync(url, { ...common, clientId, ...options }, false)
    const disableNagle = (): void => void (client.stream as Socket).setNoDelay(true)
    disableNagle()
    this.#open.add(client)
    client.on('connect', disableNagle).on('error', () => {})
    return client.on('end', () => this.#open.delete(client))
  }

  /** Connects a client that returns to the same measured node. */
  async #stay(index: number, clientId: string, options: IClientOptions): Promise<MqttClient> {
    const again = { reconnectPeriod: RECONNECT_MS, reconnectOnConnackError: true }
    const client = await this.#connect(this.#urls[index % this.#urls.length]!, clientId, { ...again, ...options })
    return client.on('offline', () => this.disconnects++)
  }

  /** Connects a clean subscriber that goes to the next node whenever its connection ends. */
  async #reside(clientId: string, filter: string, [url, ...others]: readonly string[]): Promise<void> {
    const client = await this.#connect(url!, clientId, { keepalive: KEEPALIVE_SECONDS })
    await client.subscribeAsync(filter, { qos: 1 })
    const move = async (): Promise<void> => {
      await delay(RECONNECT_MS)
      if (!this.#isStopped) await this.#reside(clientId, filter, [...others, url!]).catch(move)
    }
    client.once('close', () => void move())
  }

  async #load(publisher: MqttClient, topic: string, saturates: boolean): Promise<void> {
    while (this.#isLoading) {
      const id = ++this.#sent
      const pause = saturates ? null : delay(PUBLISH_EVERY_MS)
      try {
        await publisher.publishAsync(topic, String(id).padEnd(PAYLOAD_BYTES), { qos: 1 })
        this.#acknowledged.add(id)
      } catch {
        this.#failed++
        await delay(RECONNECT_MS)
      }
      await pause
    }
  }

  /** Starts a new client at a fixed rate, so that slow requests do not reduce the number of samples. */
  async #probe(): Promise<void> {
    for (let round = 0; this.#isLoading; round++) {
      this.#visit(round).catch(() => this.#failed++)
      await delay(PROBE_EVERY_MS)
    }
  }

  async #visit(round: number): Promise<void> {
    const url = this.#urls[round % this.#urls.length]!
    const client = await this.#time('connect', this.#connect(url, `probe${round}`, PERSISTENT))
    try {
      await this.#time('subscribe', client.subscribeAsync(`probe/${round}`, { qos: 1 }))
      await this.#time('stored', client.publishAsync('stored', 'x', { qos: 1 }))
      await this.#time('retained', client.publishAsync(`state/${round}`, 'x', { qos: 1, retain: true }))
      await this.#time('live', client.publishAsync('live', 'x', { qos: 1 }))
    } finally {
      client.end(true)
    }
  }

  #time<Result>(request: Request, pending: Promise<Result>): Promise<Result> {
    const beganMs = performance.now()
    const timeout = delay(REQUEST_MS_MAX, null, { ref: false }).then(() => Promise.reject(new Error('Timed out')))
    const result = Promise.race([pending, timeout])
    const timing = () => ({ request, ms: performance.now() - beganMs })
    this.#timings.push(result.then(timing, timing))
    return result
  }
}
