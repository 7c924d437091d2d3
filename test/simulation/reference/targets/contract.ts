/** The checks that every target must pass, as far as it supports them. */
import mqtt, { type Packet } from 'mqtt-packet'
import { expect } from 'vitest'
import { type ClusterTarget, type Range, SERVICES } from './operator.ts'
import type { BatchMessage, Shape, Socket, Target, Tenant } from './target.ts'

export const NO_SETUP = { settings: {}, moves: {} }
const V5 = { protocolVersion: 5 }
/** A balancer may be faster than a range operation, but not this often in a row. */
const REBALANCE_TRIES_MAX = 3

/** An MQTT 5 client whose packets are read one at a time. */
class Client {
  socket!: Socket
  readonly #arrived: (Packet | 'closed')[] = []
  #wake = () => {}

  /** Connects with a persistent session, and subscribes at QoS 1. */
  static async open(tenant: Tenant, place: number, id: string, topic?: string): Promise<Client> {
    const client = new Client()
    const parser = mqtt.parser(V5).on('packet', (packet) => client.#add(packet))
    const events = { data: (bytes: Buffer) => void parser.parse(bytes), closed: () => client.#add('closed') }
    client.socket = (await tenant.dial(place, events))!
    const session = { clientId: tenant.prefix + id, clean: false, properties: { sessionExpiryInterval: 600 } }
    client.send({ cmd: 'connect', protocolVersion: 5, ...session, ...tenant.login })
    expect(await client.next()).toMatchObject({ cmd: 'connack', reasonCode: 0 })
    if (topic === undefined) return client
    client.send({ cmd: 'subscribe', messageId: 1, subscriptions: [{ topic, qos: 1 }] })
    expect(await client.next()).toMatchObject({ cmd: 'suback', granted: [1] })
    return client
  }

  send(packet: Packet): void {
    this.socket.write(mqtt.generate(packet, V5))
  }

  publish(topic: string, payload: string): void {
    this.send({ cmd: 'publish', topic, payload, qos: 1, messageId: 2, retain: false, dup: false })
  }

  async next(): Promise<Packet | 'closed'> {
    if (this.#arrived.length === 0) await new Promise<void>((resolve) => (this.#wake = resolve))
    return this.#arrived.shift()!
  }

  async receives(topic: string, payload: string): Promise<void> {
    const packet = await this.next()
    expect(packet).toMatchObject({ cmd: 'publish', topic, payload: Buffer.from(payload) })
    this.send({ cmd: 'puback', messageId: (packet as Packet).messageId! })
  }

  #add(packet: Packet | 'closed'): void {
    this.#arrived.push(packet)
    this.#wake()
  }
}

export async function checkSockets(target: Target): Promise<void> {
  const tenant = await target.createTenant(NO_SETUP)
  const topic = `${tenant.prefix}a`
  const subscriber = await Client.open(tenant, 0, 's', topic)
  const publisher = await Client.open(tenant, 4, 'p')
  subscriber.socket.pause()
  publisher.publish(topic, 'paused')
  expect(await publisher.next()).toMatchObject({ cmd: 'puback' })
  subscriber.socket.resume()
  await subscriber.receives(topic, 'paused')

  publisher.socket.pause()
  publisher.publish(topic, 'last')
  publisher.socket.end()
  await publisher.socket.flushed()
  await subscriber.receives(topic, 'last')

  const successor = await Client.open(tenant, 1, 's')
  while ((await subscriber.next()) !== 'closed');
  successor.socket.reset()
  await successor.socket.flushed()
}

export async function checkBatchAndRule(target: Target): Promise<void> {
  const tenant = await target.createTenant({
    settings: { queueMessagesMax: 1, queueDropPolicy: 'refuse' },
    moves: { old: 'new' },
  })
  const subscriber = await Client.open(tenant, 5, 's', 'new')
  expect(await tenant.publishBatch(1, [message('old', 'moved')])).toEqual(['accepted'])
  expect(await subscriber.next()).toMatchObject({ topic: 'new', payload: Buffer.from('moved') })
  // The unacknowledged message fills the queue. Another node would not know that yet, and would accept one more.
  expect(await tenant.publishBatch(1, [message('old', 'full'), message('other', 'x')])).toEqual(['refused', 'accepted'])
  subscriber.socket.end()
}

export async function checkDrainAndRestart(target: Target, { nodes }: Shape): Promise<void> {
  const tenant = await target.createTenant(NO_SETUP)
  let subscriber = await Client.open(tenant, 0, 's', 'a')
  await target.drain(0)
  if (nodes > 1) {
    expect(await subscriber.next()).toMatchObject({ cmd: 'disconnect', reasonCode: 0x9c })
    subscriber = await Client.open(tenant, 0, 's')
  }

  await target.restart(0)
  expect(await subscriber.next()).toMatchObject({ cmd: 'disconnect', reasonCode: 0x8b })
  expect(await subscriber.next()).toBe('closed')
  expect(await tenant.publishBatch(0, [message('a', 'kept')])).toEqual(['accepted'])
  subscriber = await Client.open(tenant, 0, 's')
  await subscriber.receives('a', 'kept')
  subscriber.socket.end()
}

export async function checkRebalance(target: ClusterTarget, { nodes }: Shape): Promise<void> {
  const allRanges = () => Promise.all(SERVICES.map((service) => target.ranges(service)))
  for (const choice of [0, 2, 1, 3, 4, 5]) {
    const tenant = await target.createTenant(NO_SETUP)
    const subscriber = await Client.open(tenant, 0, 'e', 't/g')
    const before = await allRanges()
    const name = tenant.login.username!.split('/')[0]!
    const isInTenant = ({ start }: Range) => new RegExp(`^${name}\\W.`).test(Buffer.from(start!, 'hex').toString())
    const isDone = (ranges: Range[], service: number): boolean => {
      // The balancer may move a leader back, but the term still shows the transfer.
      if (choice < 2) return nodes === 1 || ranges.every(({ term }, i) => term > before[service]![i]!.term)
      return choice === 5 ? ranges.length === 1 : ranges.length === 2 && isInTenant(ranges[1]!)
    }
    for (let tries = 1; ; tries++) {
      await target.rebalance(choice)
      const after = await allRanges()
      if (after.every(isDone)) break
      expect(tries, `Choice ${choice} has left ${JSON.stringify(after)}`).toBeLessThan(REBALANCE_TRIES_MAX)
    }
    expect(await tenant.publishBatch(1, [message('t/g', 'routed')])).toEqual(['accepted'])
    await subscriber.receives('t/g', 'routed')
    subscriber.socket.end()
  }
}

/** Returns the time from a new connection to its SUBACK. */
export async function subscribeMs(target: Target, place: number): Promise<number> {
  const tenant = await target.createTenant(NO_SETUP)
  const startMs = target.nowMs()
  const { socket } = await Client.open(tenant, place, 's', 'a')
  socket.end()
  return target.nowMs() - startMs
}

export async function checkCluster(target: ClusterTarget, shape: Shape): Promise<void> {
  await target.run(() => checkSockets(target))
  await target.run(() => checkBatchAndRule(target))
  await target.run(() => checkDrainAndRestart(target, shape))
  await target.run(() => checkRebalance(target, shape))
}

function message(topic: string, payload: string): BatchMessage {
  return { topic, payload, qos: 1, retain: false }
}
