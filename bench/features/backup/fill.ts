/** Fills a cluster with the data of the `backup` benchmark, and keeps it under load. */
import { setTimeout as delay } from 'node:timers/promises'
import { connectAsync } from 'mqtt'
import { disconnectPacket, PublishRing } from '../../../src/loadgen/codec.ts'
import { Link } from '../../../src/loadgen/link.ts'
import { Meter } from '../../../src/loadgen/meter.ts'
import type { Target } from '../../../src/loadgen/spec.ts'
import { Flow, Publisher } from '../../../src/loadgen/traffic.ts'

export interface Size {
  sessions: number
  queued: number
  retained: number
  payload: number
}

const CONNECTS_IN_FLIGHT = 128
const PUBLISHERS = 8
const PUBLISHES_IN_FLIGHT = 256
/** Messages per publisher connection, which keeps its pre-encoded packets small. */
const PIECE = 5_000
/** Each source address has only 28,000 ports, and a closed port stays in TIME_WAIT for a minute. */
const SOURCE_ADDRESSES = 200
const LOAD_IN_FLIGHT = 32

/** The client id of the load's persistent subscriber, whose queue changes during the backup. */
export const LOAD_CLIENT = 'load'

export async function createSessions(targets: readonly Target[], { sessions }: Size): Promise<void> {
  let next = 0
  const worker = async () => {
    while (next < sessions) {
      const i = next++
      const link = new Link({ ...linkTo(targets, i, `s${i}`), localAddress: `127.0.1.${1 + (i % SOURCE_ADDRESSES)}` })
      await link.open({ clean: false })
      await link.subscribe([`queued/${i}`], 1)
      await link.close(disconnectPacket)
    }
  }
  await Promise.all(Array.from({ length: CONNECTS_IN_FLIGHT }, worker))
}

/** Publishes the queued and the retained messages with QoS 1, and resolves once all are acknowledged. */
export async function publishData(targets: readonly Target[], size: Size): Promise<void> {
  const flow = new Flow(new Meter(0))
  flow.running = true
  const publishAll = (messages: number, retain: boolean, topicOf: (i: number) => string) => {
    let next = 0
    const worker = async (publisher: number) => {
      while (next < messages) {
        const from = next
        const limit = Math.min(PIECE, messages - from)
        next += limit
        const topics = Array.from({ length: limit }, (_, i) => topicOf(from + i))
        const ring = new PublishRing({
          version: 4,
          qos: 1,
          retain,
          payloadBytes: size.payload,
          publisher,
          topics,
          slotsMin: 1,
        })
        const how = { ring, qos: 1, inFlight: PUBLISHES_IN_FLIGHT, onePerSegment: false, copies: null } as const
        const link = new Publisher(linkTo(targets, publisher, `p${publisher}`), flow, {
          ...how,
          openLoop: false,
          limit,
          untilReceived: false,
        })
        await link.open()
        link.pump()
        while (!link.done) await delay(5)
        await link.close(disconnectPacket)
      }
    }
    return Promise.all(Array.from({ length: PUBLISHERS }, (_, publisher) => worker(publisher)))
  }
  await publishAll(size.queued, false, (i) => `queued/${i % size.sessions}`)
  await publishAll(size.retained, true, (i) => `retained/${i % 1000}/${i}`)
}

/** Publishes with QoS 1 to a connected persistent session on another node. Returns a function that stops and counts. */
export async function startLoad(targets: readonly Target[], { payload }: Size): Promise<() => Promise<number>> {
  const urlOf = ({ host, port }: Target) => `mqtt://${host}:${port}`
  const subscriber = await connectAsync(urlOf(targets.at(-1)!), { clientId: LOAD_CLIENT, clean: false })
  await subscriber.subscribeAsync('load', { qos: 1 })
  const publisher = await connectAsync(urlOf(targets[0]!))
  let isRunning = true
  let published = 0
  const worker = async () => {
    for (; isRunning; published++) await publisher.publishAsync('load', Buffer.alloc(payload), { qos: 1 })
  }
  const workers = Promise.all(Array.from({ length: LOAD_IN_FLIGHT }, worker))
  return async () => {
    isRunning = false
    await workers
    await Promise.all([publisher.endAsync(), subscriber.endAsync()])
    return published
  }
}

function linkTo(targets: readonly Target[], index: number, clientId: string) {
  const { host, port } = targets[index % targets.length]!
  return { host, port, version: 4 as const, clientId, sessionExpirySeconds: 86_400 }
}
