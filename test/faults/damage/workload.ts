import { createHash } from 'node:crypto'
import { Client } from '../../compat/client.ts'
import { Violation } from '../../simulation/stores/violation.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { until } from '../../support/wait.ts'
import { retry } from './retry.ts'

export const TOPIC_PREFIX = 'sensor-'
export const PAYLOAD_PREFIX = 'reading-'
export const BANNED = 'stolen-device'

const FILTER = 'data/#'
const TENANT = '/tenants/default'
const LISTS = {
  retained: `${TENANT}/retained?payload=true&limit=500`,
  queued: `${TENANT}/sessions/offline/messages?payload=true&limit=1000`,
  recorded: `${TENANT}/streams/history/messages?limit=1000`,
}
/** A node whose copy of the cluster metadata is behind may not know the stream, or that a feature gate is open. */
const STALE_METADATA = ['NOT_FOUND', 'CONFLICT'] as const
const REASON_BANNED = 0x8a
/** Stays below the broker's Receive Maximum. */
const IN_FLIGHT_MAX = 50

interface Message {
  topic: string
  payload: string
}

interface Page {
  messages: (Message | { message: Message })[]
  next: string | null
}

const textOf = ({ topic, payload }: Message): string => `${topic} ${payload}`

/**
 * Writes a cluster's data, and checks reads against what was acknowledged. Each message is retained, recorded in a stream,
 * and queued for two sessions: `offline` never returns, and `consumer` receives its backlog after each fault.
 */
export class Workload {
  readonly #acknowledged: Message[] = []
  readonly #retained = new Map<string, Message>()
  readonly #unconsumed = new Set<string>()
  #clients = 0

  async create(node: NodeProcess): Promise<void> {
    const stream = { name: 'history', filters: [FILTER], partitions: 1 }
    const createStream = () =>
      node.call('GET', `${TENANT}/streams/history`).catch(() => node.call('POST', `${TENANT}/streams`, stream))
    // The request conflicts with an earlier attempt that timed out but was applied.
    await retry('the stream exists', createStream, ['CONFLICT'])
    await retry('the ban is stored', () => node.call('PUT', `/bans/client/${BANNED}`, {}))
    for (const clientId of ['offline', 'consumer']) {
      await retry('a session is stored', async () => {
        const client = await Client.connect(node.mqttPort, clientId)
        await client.subscribe(FILTER, 1)
        await client.disconnect()
      })
    }
  }

  /** Publishes to `count` new topics. */
  async publishNew(node: NodeProcess, count: number): Promise<void> {
    const sensors = Array.from({ length: count }, (_, i) => this.#retained.size + i)
    while (sensors.length > 0) await this.publish(node, sensors.splice(0, IN_FLIGHT_MAX))
  }

  /** Publishes one message for each of the sensors, and repeats it until it is acknowledged. */
  async publish(node: NodeProcess, sensors: readonly number[]): Promise<void> {
    const pending = sensors.map((sensor, i) => {
      const id = `${PAYLOAD_PREFIX}${this.#acknowledged.length + i}`
      // The hash keeps compression from shrinking the messages to a single block.
      return { topic: `data/${sensorName(sensor)}`, payload: `${id}-${createHash('sha256').update(id).digest('hex')}` }
    })
    await retry(`${node.name} acknowledges messages`, async () => {
      const client = await Client.connect(node.mqttPort, `publisher-${++this.#clients}`, { clean: true })
      try {
        for (const [i, message] of pending.entries()) {
          client.send({ cmd: 'publish', ...message, qos: 1, retain: true, dup: false, messageId: i + 1 })
        }
        while (pending.length > 0) {
          const { reasonCode = 0 } = await client.next('puback')
          if (reasonCode >= 0x80) throw new Error(`PUBLISH was refused with code ${reasonCode}`)
          const message = pending.shift()!
          this.#acknowledged.push(message)
          this.#retained.set(message.topic, message)
          this.#unconsumed.add(textOf(message))
        }
      } finally {
        client.drop()
      }
    })
  }

  /** Reads everything through the node. A read may fail for a while, but one that succeeds must be right. */
  async checkReads(node: NodeProcess): Promise<void> {
    const lists = Object.entries(LISTS).map(async ([name, path]) => {
      const found = await retry(`${node.name} lists the ${name} messages`, () => list(node, path), STALE_METADATA)
      const expected = name === 'retained' ? [...this.#retained.values()] : this.#acknowledged
      compare(`${name} messages through ${node.name}`, found, new Set(expected.map(textOf)))
    })
    await Promise.all([...lists, retry(`${node.name} refuses the banned client`, () => checkBan(node))])
  }

  /** Checks that MQTT clients of the node receive all retained messages, and the consumer's backlog. */
  async checkDeliveries(node: NodeProcess): Promise<void> {
    await retry(`${node.name} delivers the retained messages`, () => {
      const client = new Client(node.mqttPort, `subscriber-${++this.#clients}`, { clean: true })
      client.send({ cmd: 'subscribe', messageId: 1, subscriptions: [{ topic: FILTER, qos: 0 }] })
      return receive(client, new Set([...this.#retained.values()].map(textOf)))
    })
    await retry(`${node.name} delivers the backlog`, () =>
      receive(new Client(node.mqttPort, 'consumer'), this.#unconsumed),
    )
  }
}

/** Returns the last level of a sensor's topic. */
export function sensorName(sensor: number): string {
  return `${TOPIC_PREFIX}${String(sensor).padStart(4, '0')}`
}

/** Returns the different messages of a paged list. A QoS 1 publish that was repeated may be stored twice. */
async function list(node: NodeProcess, path: string): Promise<Set<string>> {
  const found = new Set<string>()
  for (let after = ''; ;) {
    const { messages, next } = await node.call<Page>('GET', path + after)
    for (const item of messages) found.add(textOf('message' in item ? item.message : item))
    if (next === null) return found
    after = `&after=${encodeURIComponent(next)}`
  }
}

function compare(what: string, found: ReadonlySet<string>, expected: ReadonlySet<string>): void {
  const missing = [...expected].filter((each) => !found.has(each))
  if (missing.length > 0)
    throw new Violation(`Lost ${missing.length} of ${expected.size} ${what}, such as ${missing[0]}`)
  const wrong = [...found].find((each) => !expected.has(each))
  if (wrong !== undefined) throw new Violation(`One of the ${what} was never published: ${wrong}`)
}

async function checkBan(node: NodeProcess): Promise<void> {
  const client = new Client(node.mqttPort, BANNED, { clean: true })
  const { reasonCode } = await client.next('connack').finally(() => client.drop())
  if (reasonCode === 0) throw new Violation(`Lost the ban: ${node.name} accepted the client`)
  if (reasonCode !== REASON_BANNED) throw new Error(`CONNECT was refused with code ${reasonCode}`)
}

/** Removes each received message from `missing`, until none is left. */
async function receive(client: Client, missing: Set<string>): Promise<void> {
  client.onPacket = (packet) => {
    if (packet.cmd === 'suback' && packet.granted[0] !== 0) client.drop()
    if (packet.cmd !== 'publish') return
    missing.delete(textOf({ topic: packet.topic, payload: String(packet.payload) }))
    if (packet.qos > 0) client.send({ cmd: 'puback', messageId: packet.messageId! })
  }
  await until('the messages', () => missing.size === 0 || client.closed).catch(() => {
    throw new Violation(`Lost ${missing.size} messages for a connected client, such as ${[...missing][0]}`)
  })
  if (missing.size > 0) throw new Error('The connection was closed')
  await client.disconnect()
}
