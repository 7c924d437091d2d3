/** The loads of `work`. Each ends only when every client has received all that it is owed. */
import { disconnectPacket, encodeConnect, encodePublish, encodeSubscribe } from '../../../src/loadgen/codec.ts'
import type { SteppedClient, SteppedNode } from './stepped-node.ts'

/** Counts the work of `part`, and divides it by its number of messages, connections or seconds. */
export type Count = (name: string, units: number, part: () => Promise<void>) => Promise<void>
/** @param id a prefix for client ids and topics that no other run has */
type Load = (node: SteppedNode, id: string, count: Count) => Promise<void>

interface Traffic {
  qos: 0 | 1
  /** The messages that each publisher sends in one write, when all earlier ones are acknowledged. */
  burst: number
  rounds: number
  payloadBytes?: number
}

/** Long enough for a range to store the writes that it has deferred. */
const REST_MS = 1_250
const REST_STEP_MS = 250
/** More connections at a time could overflow the listener's backlog. */
const ARRIVALS = 50

export const LOADS: readonly Load[] = [
  (node) => rest(node),
  pairs('clean, QoS 0, bursts', true, 20, { qos: 0, burst: 100, rounds: 5 }),
  pairs('clean, QoS 1, bursts', true, 20, { qos: 1, burst: 100, rounds: 3 }),
  pairs('clean, QoS 1, one in flight', true, 50, { qos: 1, burst: 1, rounds: 20 }),
  pairs('persistent, 16 in flight', false, 10, { qos: 1, burst: 16, rounds: 10 }),
  pairs('persistent, one in flight', false, 50, { qos: 1, burst: 1, rounds: 20 }),
  pairs('persistent, lone message', false, 1, { qos: 1, burst: 1, rounds: 150 }),
  pairs('persistent, 16 KiB', false, 5, { qos: 1, burst: 2, rounds: 15, payloadBytes: 16_384 }),
  backlog(10, { qos: 1, burst: 100, rounds: 3, payloadBytes: 200 }),
  visits('clean connection', true, 100),
  visits('persistent connection', false, 100),
  (node, _id, count) => count('idle second', 10, () => rest(node, 10_000)),
]

function pairs(name: string, clean: boolean, size: number, traffic: Traffic): Load {
  return async (node, id, count) => {
    const topics = numbered(`${id}/`, size)
    const subscribers = await arrive(node, numbered(`${id}-sub-`, size), clean)
    await subscribe(node, subscribers, topics)
    const publishers = await arrive(node, numbered(`${id}-pub-`, size), true)
    const exchange = async (rounds: number) => {
      const expected = subscribers[0]!.messages + rounds * traffic.burst
      await publish(node, publishers, topics, { ...traffic, rounds })
      await node.stepUntil('all messages have arrived', () =>
        subscribers.every(({ messages }) => messages === expected),
      )
      await (clean ? node.step() : rest(node))
    }
    // The first messages of a connection create its parts.
    await exchange(2)
    await count(name, size * traffic.burst * traffic.rounds, () => exchange(traffic.rounds))
    await leave(node, [...publishers, ...subscribers])
  }
}

function backlog(size: number, traffic: Traffic): Load {
  return async (node, id, count) => {
    const total = size * traffic.burst * traffic.rounds
    const backEnd = await arrive(node, [id], false)
    await subscribe(node, backEnd, [`${id}/+`])
    await leave(node, backEnd)
    const publishers = await arrive(node, numbered(`${id}-pub-`, size), true)
    await count('backlog, fill', total, async () => {
      await publish(node, publishers, numbered(`${id}/`, size), traffic)
      await rest(node)
    })
    await count('backlog, drain', total, async () => {
      const [resumed] = await arrive(node, [id], false)
      await node.stepUntil('the queue is drained', () => resumed!.messages === total)
      await leave(node, [resumed!])
    })
    await leave(node, publishers)
  }
}

/** Each client connects, subscribes and disconnects. */
function visits(name: string, clean: boolean, size: number): Load {
  return (node, id, count) =>
    count(name, size, async () => {
      const clients = await arrive(node, numbered(`${id}-`, size), clean)
      await subscribe(node, clients, numbered(`${id}/`, size))
      await leave(node, clients)
    })
}

async function arrive(node: SteppedNode, clientIds: readonly string[], clean: boolean): Promise<SteppedClient[]> {
  const clients: SteppedClient[] = []
  for (const clientId of clientIds) {
    const client = await node.connect()
    client.send(encodeConnect({ version: 4, clientId, clean, keepAliveSeconds: 600 }))
    if (clients.push(client) % ARRIVALS === 0 || clients.length === clientIds.length)
      await node.stepUntil('all clients are connected', () => clients.every(({ accepted }) => accepted === 1))
  }
  return clients
}

function subscribe(node: SteppedNode, clients: readonly SteppedClient[], filters: readonly string[]): Promise<void> {
  for (const [i, client] of clients.entries()) client.send(encodeSubscribe(4, 1, [filters[i]!], 1))
  return node.stepUntil('all clients have subscribed', () => clients.every(({ accepted }) => accepted === 2))
}

async function publish(
  node: SteppedNode,
  publishers: readonly SteppedClient[],
  topics: readonly string[],
  { qos, burst, rounds, payloadBytes = 64 }: Traffic,
): Promise<void> {
  const message = { version: 4, qos, retain: false, payload: Buffer.alloc(payloadBytes, 'x') } as const
  for (let round = 0; round < rounds; round++) {
    const expected = publishers[0]!.acknowledged + qos * burst
    for (const [i, publisher] of publishers.entries()) {
      for (let packetId = 1; packetId <= burst; packetId++)
        publisher.send(encodePublish({ ...message, topic: topics[i]!, packetId }))
    }
    await node.step()
    await node.stepUntil('all are acknowledged', () => publishers.every((each) => each.acknowledged === expected))
  }
}

async function leave(node: SteppedNode, clients: readonly SteppedClient[]): Promise<void> {
  for (const client of clients) client.send(disconnectPacket)
  await node.close(clients)
  await rest(node)
}

async function rest(node: SteppedNode, ms = REST_MS): Promise<void> {
  for (let left = ms; left > 0; left -= REST_STEP_MS) await node.step(REST_STEP_MS)
}

function numbered(prefix: string, count: number): string[] {
  return Array.from({ length: count }, (_, i) => `${prefix}${i}`)
}
