/** `gateway`: a client on three nodes sends a SUBSCRIBE and a PUBLISH for each of its entities, without waiting. */
import type { Command } from 'commander'
import { disconnectPacket, encodePublish, encodeSubscribe, SUBACK } from '../../src/loadgen/codec.ts'
import { Link } from '../../src/loadgen/link.ts'
import { integerFrom } from '../harness/arguments.ts'
import type { LocalCluster } from '../harness/brokers/local-cluster.ts'
import { type Cost, compareSides, type SidesOptions, sidesOptions } from './two-sides.ts'

interface Given extends SidesOptions {
  entities: number
}

const PAYLOAD = Buffer.alloc(64, 'x')
const WARMUP_ROUNDS = 3

/** Counts the SUBACKs, PUBACKs and messages that it receives. */
class CountingClient extends Link {
  #missing = 0
  #onComplete = (): void => {}

  /** Sends the packets in one write, and resolves when `count` packets have arrived. */
  exchange(packets: readonly Buffer[], count: number): Promise<void> {
    this.#missing = count
    for (const packet of packets) this.append(packet, 0, packet.length)
    this.flush()
    return new Promise((resolve) => {
      this.#onComplete = resolve
    })
  }

  override onControl(type: number, body: number, end: number): void {
    if (type === SUBACK && this.#missing > 0) this.#count()
    else super.onControl(type, body, end)
  }

  override onAck(): void {
    this.#count()
  }

  override onPublish(): void {
    this.#count()
  }

  #count(): void {
    if (--this.#missing === 0) this.#onComplete()
  }
}

export function gatewayCommand(program: Command): void {
  sidesOptions(program.command('gateway'), 9)
    .description('time of a gateway that alternates SUBSCRIBE and PUBLISH, and of one that subscribes first')
    .option('--entities <n>', 'filters and topics of the gateway', integerFrom(1), 400)
    .action((given: Given) =>
      compareSides(
        {
          nodes: 3,
          headings: ['ms sorted', 'ms alternating'],
          measure: (cluster) => measure(cluster, given),
        },
        given,
      ),
    )
}

async function* measure(cluster: LocalCluster, { entities, rounds }: Given): AsyncGenerator<Cost, void> {
  const { leader } = (await cluster.ranges.list()).find(({ service }) => service === 'dist')!
  const followers = cluster.nodes.filter(({ name }) => name !== leader)
  const open = async (follower: number, clientId: string, clean: boolean) => {
    const { host, port } = followers[follower]!.target
    const client = new CountingClient({ host, port, version: 4, clientId, clean })
    await client.open()
    return client
  }
  const hub = await open(0, 'hub', true)
  await hub.subscribe(['+/+/config'], 0)
  // They stay connected, because the removal of one gateway's routes would count as another one's time.
  const gateways: CountingClient[] = []

  const announce = async (clean: boolean, qos: 0 | 1, alternates: boolean) => {
    const id = `gateway${gateways.length}`
    const gateway = await open(1, id, clean)
    gateways.push(gateway)
    const pairs = Array.from({ length: entities }, (_, i) => {
      const message = { topic: `${id}/${i}/config`, payload: PAYLOAD, qos, retain: false, packetId: 2 * i + 2 }
      return [encodeSubscribe(4, 2 * i + 1, [`${id}/${i}/set`], qos), encodePublish({ version: 4, ...message })]
    })
    const packets = alternates ? pairs.flat() : [0, 1].flatMap((half) => pairs.map((pair) => pair[half]!))
    const beganMs = performance.now()
    await Promise.all([hub.exchange([], entities), gateway.exchange(packets, entities * (1 + qos))])
    return performance.now() - beganMs
  }

  for (let round = -WARMUP_ROUNDS; round < rounds; round++) {
    for (const session of ['clean', 'persistent']) {
      for (const qos of [0, 1] as const) {
        for (const side of [0, 1] as const) {
          const ms = await announce(session === 'clean', qos, side === 1)
          if (round >= 0) yield [`${session} qos${qos}`, side, ms]
        }
      }
    }
  }
  for (const gateway of gateways) await gateway.close(disconnectPacket)
}
