/** Runs the rule workload against real nodes, through their MQTT listeners, the HTTP API and gRPC. */
import { setTimeout as delay } from 'node:timers/promises'
import { Client, credentials, Metadata } from '@grpc/grpc-js'
import { loadSync, type ServiceDefinition } from '@grpc/proto-loader'
import { saveRules } from '../../../../bench/features/rules/api.ts'
import { seededRandom } from '../../../../src/base/time/clock.ts'
import type { Peer } from '../../durability/peer.ts'
import { untilReal } from '../../durability/process-node.ts'
import type { ChaosChecker } from '../checker.ts'
import type { Cluster } from '../cluster.ts'
import { mayOvertake } from '../reordering.ts'
import { createStream, listRecords } from '../streams/api.ts'
import { type Call, RuleWorkload } from './workload.ts'

const PUBLISH_EVERY_MS = 100
const CALL_MS_MAX = 10_000
const ANSWER_MS_MAX = 60_000
const POLL_MS = 1_000

export class RuleDriver {
  readonly #checker: ChaosChecker
  readonly #workload: RuleWorkload
  readonly #channels: Client[]

  constructor(cluster: Cluster, checker: ChaosChecker, seed: number) {
    const random = seededRandom(seed ^ 0x7a1e)
    const anyNode = () => random.below(cluster.size)
    const options = {
      'grpc.enable_http_proxy': 0,
      'grpc.max_reconnect_backoff_ms': 1_000,
      // Node.js refuses an IP address as the server name.
      'grpc.ssl_target_name_override': 'localhost',
    }
    const tls = credentials.createSsl(Buffer.from(cluster.credentials.certificate))
    this.#channels = cluster.nodes.map(({ rpcAddress }) => new Client(rpcAddress, tls, options))
    this.#checker = checker
    this.#workload = new RuleWorkload({
      random,
      dial: (handlers) => cluster.dial(anyNode())(handlers),
      now: () => performance.now(),
      later: (delayMs, callback) => void setTimeout(callback, delayMs),
      save: (rules) => saveRules(cluster.api, rules),
      create: (definition) => createStream(cluster.api, definition),
      list: (name, identify) => listRecords(cluster.api, name, identify),
      mayOvertake: (overtaken) => mayOvertake(overtaken, cluster.faultLog),
      calls: {
        http: async (message) => {
          await cluster.nodes[anyNode()]!.call('POST', '/tenants/default/publish', message)
        },
        grpc: grpcCall(() => this.#channels[anyNode()]!, cluster.credentials.token),
      },
    })
  }

  get clients(): Peer[] {
    return this.#workload.clients
  }

  get counts(): Record<string, number> {
    return this.#workload.counts
  }

  async start(): Promise<void> {
    await this.#workload.start()
    if (await untilReal(() => this.#workload.waiting === null, ANSWER_MS_MAX)) return
    throw new Error(`The clients of rules could not start: ${this.#workload.waiting}`)
  }

  /** Starts the load, until {@link calm} is called. */
  begin(): void {
    this.#workload.begin(PUBLISH_EVERY_MS)
  }

  calm(): void {
    this.#workload.calm()
  }

  /** Waits until every message has arrived, or none has for `silenceMs`. Reports each violation. */
  async verify(silenceMs: number): Promise<void> {
    const workload = this.#workload
    if (!(await untilReal(() => workload.waiting === null, ANSWER_MS_MAX))) {
      this.#checker.report('stuck', '-', workload.waiting!)
    }
    let progress = { deliveries: -1, atMs: 0 }
    for (; ; await delay(POLL_MS)) {
      const violations = await workload.verify().catch((error: unknown) => [`lost: ${error}`])
      const deliveries = workload.counts.rulesDeliveries ?? 0
      if (deliveries !== progress.deliveries) progress = { deliveries, atMs: performance.now() }
      const mayArrive = violations.some((violation) => violation.startsWith('lost'))
      if (mayArrive && performance.now() - progress.atMs < silenceMs) continue
      for (const violation of violations) this.#checker.report('rules', '-', violation)
      return
    }
  }

  end(): void {
    this.#workload.end()
    for (const channel of this.#channels) channel.close()
  }
}

function grpcCall(anyChannel: () => Client, token: string): Call {
  const services = loadSync('flockmq/mqtt/v1/mqtt.proto', { includeDirs: ['proto'] })
  const { path, requestSerialize, responseDeserialize } = (services['flockmq.mqtt.v1.Mqtt'] as ServiceDefinition)
    .Publish!
  const metadata = new Metadata()
  metadata.set('authorization', `Bearer ${token}`)
  return (message) =>
    new Promise<void>((resolve, reject) => {
      const body = { tenant: 'default', message: { ...message, payload: Buffer.from(message.payload) } }
      const options = { deadline: Date.now() + CALL_MS_MAX }
      anyChannel().makeUnaryRequest(path, requestSerialize, responseDeserialize, body, metadata, options, (error) =>
        error ? reject(error) : resolve(),
      )
    })
}
