/**
 * Tenant isolation on one node with one simulated core, where reads, writes, connections and stored keys cost time. The
 * costs are only a model, so this tests scheduling order. `npm run bench -- isolation` measures the same on a real
 * core.
 */

import { describe, expect, test } from 'vitest'
import type { TenantId } from '../../../src/domain/ids.ts'
import { encodePacket, PACKET, type Packet } from '../../../src/mqtt/codec/index.ts'
import type { TenantSettings } from '../../../src/plugin/index.ts'
import { connectOf, subscriptionOf } from '../../modules/mqtt/session/values.ts'
import { fewerInCi } from '../../suite/long.ts'
import { BrokerWorld } from './world.ts'

/**
 * Costs in ms, of the magnitude that the benchmark measures. Opening, admitting and closing a connection are one step
 * each.
 */
const COST = { call: 0.02, writtenByte: 0.000_02, connectionStep: 0.15, storedKey: 0.01 }
const SAMPLES = 1_000

type Limits = Partial<TenantSettings>
type Noise = (node: BusyNode) => Promise<void>

class Client {
  onBytes: (bytes: Buffer) => void = () => {}
  readonly line
  readonly #heard = new Set<number>()

  constructor(it: BrokerWorld, tenant: string, clientId: string, sessionExpiryInterval = 0) {
    const leaving = (bytes: Buffer) => {
      const type = bytes[0]! >> 4
      it.world.spend(type === PACKET.CONNACK ? COST.connectionStep : COST.call + bytes.length * COST.writtenByte)
      return () => {
        this.#heard.add(type)
        this.onBytes(bytes)
      }
    }
    it.world.spend(COST.connectionStep)
    this.line = it.dial(it.machines[0]!, { leaving, closed: () => {} })!
    const { transport } = this.line
    const { onData, onClose } = transport
    transport.onData = (bytes) => {
      it.world.spend(COST.call)
      onData(bytes)
    }
    transport.onClose = (error) => {
      it.world.spend(COST.connectionStep)
      onClose(error)
    }
    this.send(connectOf({ clientId, username: `${tenant}/u`, properties: { sessionExpiryInterval } }))
  }

  has(type: number): boolean {
    return this.#heard.has(type)
  }

  send(packet: Packet): void {
    this.line.send(encodePacket(packet, 5))
  }
}

class BusyNode extends BrokerWorld {
  async begin(noisy: Limits): Promise<void> {
    const machine = this.machines[0]!
    Object.assign(this.world.network.options, { delayMsMin: 0.1, delayMsMax: 0.5 })
    machine.process.writeMsMax = 2
    this.start(machine)
    await this.untilReady()
    machine.node!.settings.set('noisy' as TenantId, noisy)
    const disk = machine.process.disk(machine.disk)
    const write = disk.write.bind(disk)
    disk.write = (batch) => {
      this.world.spend(batch.writes.length * COST.storedKey)
      return write(batch)
    }
  }

  /** Subscribes a client to its own name. With QoS 1 it then goes offline, so that its messages are stored. */
  async subscriber(tenant: string, name: string, qos: 0 | 1): Promise<Client> {
    const client = new Client(this, tenant, name, qos * 600)
    client.send({ type: 'subscribe', packetId: 1, subscriptions: [subscriptionOf(name, { qos })], properties: {} })
    await this.world.runUntil(() => client.has(PACKET.SUBACK))
    if (qos === 1) client.line.end()
    return client
  }

  /**
   * Sets up a publisher and its subscriber. `heard` receives the count of delivered messages or, with QoS 1, of
   * acknowledged ones.
   */
  async flow(tenant: string, topic: string, qos: 0 | 1, heard: (count: number) => void) {
    const subscriber = await this.subscriber(tenant, topic, qos)
    const publisher = new Client(this, tenant, `to-${topic}`)
    await this.world.runUntil(() => publisher.has(PACKET.CONNACK))
    const message = { topic, qos, payload: Buffer.alloc(64), retain: false, dup: false, properties: {} }
    let sent = 0
    const next = () => encodePacket({ type: 'publish', ...message, packetId: qos * (1 + (sent++ % 65_535)) }, 5)
    const bytesEach = qos === 0 ? next().length : 4
    const listener = qos === 0 ? subscriber : publisher
    let rest = 0
    listener.onBytes = ({ length }) => {
      heard(Math.floor((rest + length) / bytesEach))
      rest = (rest + length) % bytesEach
    }
    return (count: number) => publisher.line.send(Buffer.concat(Array.from({ length: count }, next)))
  }
}

/** Returns a quiet tenant's p99 latency in ms, measured from each message's scheduled time. */
async function p99(qos: 0 | 1, limits: Limits = {}, noise?: Noise): Promise<number> {
  const node = new BusyNode({ seed: 5, nodes: 1 })
  const { world } = node
  await node.begin(limits)
  const due: number[] = []
  const took: number[] = []
  const publish = await node.flow('quiet', 'q', qos, (count) => {
    for (const atMs of due.splice(0, count)) took.push(world.elapsedMs - atMs)
  })
  await noise?.(node)
  // The first half is warm-up, because a tenant may spend its burst allowance at the start.
  for (let i = 0; i < 2 * SAMPLES; i++) {
    const inMs = (i + world.random.float()) * 0.6
    due.push(world.elapsedMs + inMs)
    world.clock.after(inMs, () => publish(1))
  }
  await world.runUntil(() => took.length >= 2 * SAMPLES)
  return took.slice(SAMPLES).sort((a, b) => a - b)[SAMPLES * 0.99]!
}

function flood(qos: 0 | 1, publishers: number, inFlight: number): Noise {
  return async (node) => {
    const flows: ((count: number) => void)[] = []
    for (let i = 0; i < publishers; i++) flows.push(await node.flow('noisy', `n${i}`, qos, (count) => flows[i]!(count)))
    for (const publish of flows) publish(inFlight)
  }
}

/** Clients that reconnect constantly, even when they are rejected. */
const storm: Noise = async (node) => {
  const connect = (clientId: string) => {
    const client = new Client(node, 'noisy', clientId)
    client.onBytes = () => {
      client.line.end()
      node.world.clock.after(0.5, () => connect(clientId))
    }
  }
  for (let i = 0; i < 500; i++) connect(`s${i}`)
}

describe.each(
  fewerInCi<[string, 0 | 1, Limits, Noise]>([
    ['floods subscribers', 0, { inboundMessagesPerSecondMax: 10_000 }, flood(0, 50, 64)],
    ['floods queues', 1, { inboundMessagesPerSecondMax: 5_000 }, flood(1, 50, 64)],
    ['storms with connects', 0, { connectsPerSecondMax: 100 }, storm],
  ]),
)('a tenant that %s', (_, qos, limits, noise) => {
  test("at its limit raises another tenant's p99 by less than a quarter", async () => {
    expect(await p99(qos, limits, noise)).toBeLessThan(1.25 * (await p99(qos)))
  })

  test('without a limit more than doubles it', { tags: 'long' }, async () => {
    expect(await p99(qos, {}, noise)).toBeGreaterThan(2 * (await p99(qos)))
  })
})

test('a client does not wait behind all the messages that an unlimited tenant has in flight', async () => {
  const storingAllMs = 100 * 200 * COST.storedKey
  expect(await p99(1, {}, flood(1, 100, 200))).toBeLessThan(storingAllMs / 2)
})
