/** The clients of `million` that use real sockets, in the harness's process. */
import { setTimeout as delay } from 'node:timers/promises'
import { connectAsync, type MqttClient } from 'mqtt'
import { disconnectPacket, PUBACK } from '../../../src/loadgen/codec.ts'
import { Link } from '../../../src/loadgen/link.ts'
import type { Target } from '../../../src/loadgen/spec.ts'
import { BROADCAST_TOPIC, REPLY_PREFIX, WILL_PREFIX } from './spec.ts'

const BROADCAST_BYTES = 200
const BYSTANDER_GAP_MS = 20

const urlOf = ({ host, port }: Target) => `mqtt://${host}:${port}`

/** A persistent MQTT 3.1.1 session that acknowledges every reply and will immediately. */
export class BackEnd extends Link {
  /** The payloads received, which name their devices. */
  readonly seen = new Set<string>()

  constructor({ host, port }: Target) {
    super({ host, port, version: 4, clientId: 'back-end', clean: false })
  }

  async start(): Promise<void> {
    await this.open()
    await this.subscribe([`${REPLY_PREFIX}#`, `${WILL_PREFIX}#`], 1)
  }

  /** Ends the session too, so that nothing is queued for it. */
  async stop(): Promise<void> {
    await this.close(disconnectPacket)
    await this.open({ clean: true })
    await this.close(disconnectPacket)
  }

  override onPublish(_head: number, packetId: number, payload: number, end: number): void {
    this.seen.add(this.bytes.toString('latin1', payload, end))
    this.appendAck(PUBACK, packetId)
  }

  protected override onChunkEnd(): void {
    this.flush()
  }
}

/** Publishes the broadcasts numbered from 1 to `messages`, and waits for their end. Rejects if the broker refuses one. */
export async function broadcast(target: Target, messages: number, qos: 0 | 1): Promise<void> {
  const client = await connectAsync(urlOf(target), { protocolVersion: 5, reconnectPeriod: 0 }, false)
  const lost = new Promise<never>((_, reject) => {
    client.on('error', reject).on('close', () => reject(new Error('The publisher was disconnected')))
  })
  const publishes = Array.from({ length: messages }, (_, i) => {
    const payload = Buffer.alloc(BROADCAST_BYTES, 'x')
    payload.writeUInt32BE(i + 1)
    return client.publishAsync(BROADCAST_TOPIC, payload, { qos })
  })
  // A later message waits behind the broadcasts, so its PUBACK marks the end of those that have none.
  if (qos === 0) publishes.push(client.publishAsync('broadcast-end', '', { qos: 1 }))
  await Promise.race([Promise.all(publishes), lost]).finally(() => client.endAsync(true))
}

/** A client that sends QoS 1 messages, one at a time, to its own persistent session. */
export class Bystander {
  readonly #client: MqttClient
  readonly #running: Promise<void>
  #onMessage = () => {}
  #isStopped = false
  #longestMs = 0
  #refusals = 0
  #disconnects = 0

  private constructor(client: MqttClient) {
    this.#client = client
    const lost = new Promise<void>((resolve) => {
      client.on('close', () => {
        if (!this.#isStopped) this.#disconnects++
        resolve()
      })
    })
    client.on('error', () => {}).on('message', () => this.#onMessage())
    this.#running = Promise.race([this.#run(), lost])
  }

  static async start(target: Target, tenant = 'bystander'): Promise<Bystander> {
    const session = { clientId: 'bystander', clean: false, properties: { sessionExpiryInterval: 30 * 86_400 } }
    const options = { ...session, username: `${tenant}/app`, protocolVersion: 5, reconnectPeriod: 0 } as const
    const client = await connectAsync(urlOf(target), options, false)
    await client.subscribeAsync('own', { qos: 1 })
    return new Bystander(client)
  }

  /** `longestMs` is the longest time from a publish until both its PUBACK and its delivery. */
  async stop(): Promise<{ longestMs: number; refusals: number; disconnects: number }> {
    this.#isStopped = true
    await this.#running
    await this.#client.endAsync(!this.#client.connected, { properties: { sessionExpiryInterval: 0 } })
    return { longestMs: this.#longestMs, refusals: this.#refusals, disconnects: this.#disconnects }
  }

  async #run(): Promise<void> {
    while (!this.#isStopped) {
      const sentMs = performance.now()
      const delivered = new Promise<void>((resolve) => (this.#onMessage = resolve))
      await Promise.all([this.#client.publishAsync('own', 'x', { qos: 1 }), delivered]).catch(() => this.#refusals++)
      this.#longestMs = Math.max(this.#longestMs, performance.now() - sentMs)
      await delay(BYSTANDER_GAP_MS)
    }
  }
}
