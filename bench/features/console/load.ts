import { disconnectPacket, encodePublish } from '../../../src/loadgen/codec.ts'
import { Link } from '../../../src/loadgen/link.ts'
import type { Target } from '../../../src/loadgen/spec.ts'

const PAIRS = 10
const TOPICS_PER_PAIR = 100
const TICK_MS = 2
/** A publisher skips its turn while its socket has this many unsent bytes. */
const BACKLOG_BYTES_MAX = 1024 * 1024

class Client extends Link {
  received = 0

  override onPublish(): void {
    this.received++
  }

  send(packets: readonly Buffer[]): void {
    for (const packet of packets) this.append(packet, 0, packet.length)
    this.flush()
  }
}

/** Publishes QoS 0 messages at a fixed rate on 1,000 topics, each of which has one subscriber. */
export class SteadyLoad {
  readonly #clients: Client[] = []
  #timer: NodeJS.Timeout | undefined

  static async start({ host, port }: Target, perSecond: number, payloadBytes: number): Promise<SteadyLoad> {
    const load = new SteadyLoad()
    const connect = async (clientId: string) => {
      const client = new Client({ host, port, version: 4, clientId })
      await client.open()
      load.#clients.push(client)
      return client
    }
    const payload = Buffer.alloc(payloadBytes, 'x')
    const publishers = await Promise.all(
      Array.from({ length: PAIRS }, async (_, pair) => {
        await (await connect(`subscriber-${pair}`)).subscribe([`live/${pair}/+`], 0)
        const packets = Array.from({ length: TOPICS_PER_PAIR }, (_, i) =>
          encodePublish({ version: 4, qos: 0, retain: false, topic: `live/${pair}/${i}`, payload }),
        )
        return { client: await connect(`publisher-${pair}`), packets }
      }),
    )
    const beganMs = performance.now()
    let sent = 0
    load.#timer = setInterval(() => {
      const due = Math.floor(((performance.now() - beganMs) * perSecond) / 1000 / PAIRS)
      for (const { client, packets } of publishers) {
        if (client.backlogBytes > BACKLOG_BYTES_MAX) continue
        client.send(Array.from({ length: due - sent }, (_, i) => packets[(sent + i) % TOPICS_PER_PAIR]!))
      }
      sent = due
    }, TICK_MS)
    return load
  }

  get received(): number {
    return this.#clients.reduce((sum, client) => sum + client.received, 0)
  }

  async stop(): Promise<void> {
    clearInterval(this.#timer)
    await Promise.all(this.#clients.map((client) => client.close(disconnectPacket)))
  }
}
