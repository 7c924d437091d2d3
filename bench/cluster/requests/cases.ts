/** The requests whose cost is measured. Clients use the three servers in turn, so it does not matter which one leads. */
import { setTimeout as delay } from 'node:timers/promises'
import { disconnectPacket } from '../../../src/loadgen/codec.ts'
import type { LinkOptions } from '../../../src/loadgen/link.ts'
import { BackEnd } from '../../harness/clients/back-end.ts'
import { TimedClient } from '../../harness/clients/timed-client.ts'
import { until } from '../../harness/until.ts'
import type { Site } from './sites.ts'

/** Makes the request with this number, and resolves when the client has its last response. */
type Request = (index: number) => Promise<unknown>

export interface Load {
  requests: number
  atOnce: number
  /** The least time between the starts of consecutive requests. */
  gapMs: number
}

export interface Case extends Load {
  about: string
  hasSecret: boolean
  /** Creates what the requests need, and warms the servers up. */
  prepare(site: Site, load: Load, cleanQos: 0 | 1): Promise<Request>
}

const FILTERS_PER_APP = 5
const WARMUP_FILTERS = 50
const LONE = { requests: 90, atOnce: 1, gapMs: 200, hasSecret: true }
/** Enough for V8 to compile the path of a request. Its compiler's threads make many system calls. */
const LONE_WARMUP: Load = { requests: 2_400, atOnce: 1, gapMs: 0 }
/** A busy server may refuse a device, which then tries again. */
const ATTEMPTS_MAX = 5
const RETRY_MS = 1_000
const QUEUED = 6_000
const WARMUP_DRAINS = 3
const REQUEST_MS_MAX = 60_000

export const CASES: Record<string, Case> = {
  app: {
    about: 'an app connects with a clean session, subscribes to five filters one by one, and leaves',
    requests: 600,
    atOnce: 20,
    gapMs: 0,
    hasSecret: false,
    prepare: prepareApps,
  },
  return: {
    about: 'a device with a will resumes its session, subscribes again, and publishes a retained status',
    requests: 10_000,
    atOnce: 500,
    gapMs: 0,
    hasSecret: false,
    prepare: prepareDevices,
  },
  publish: { ...LONE, about: 'a lone QoS 1 publish to a connected persistent session', prepare: preparePublishes },
  subscribe: { ...LONE, about: 'a lone SUBSCRIBE of a clean session', prepare: prepareSubscribes },
  drain: {
    about: 'a session resumes, and receives 6,000 queued messages with a Receive Maximum of 20; NATS lacks MQTT 5',
    requests: 6,
    atOnce: 1,
    gapMs: 0,
    hasSecret: true,
    prepare: prepareQueues,
  },
}

export interface Outcome {
  /** How many ms each request took, with its retries. */
  waits: number[]
  retries: number
}

/** A refusal after which the client tries again. */
class Refusal extends Error {}

/** Makes all requests. After a failure, it starts no further attempt. */
export async function runRequests({ requests, atOnce, gapMs }: Load, request: Request): Promise<Outcome> {
  const outcome: Outcome = { waits: [], retries: 0 }
  let next = 0
  let hasFailed = false
  const complete = async (index: number) => {
    for (let attempt = 1; !hasFailed; attempt++) {
      try {
        return void (await withinLimit(request(index)))
      } catch (error) {
        hasFailed ||= !(error instanceof Refusal) || attempt === ATTEMPTS_MAX
        if (hasFailed) throw error
        outcome.retries++
        await delay(RETRY_MS)
      }
    }
  }
  const runLane = async () => {
    let dueMs = performance.now()
    while (next < requests && !hasFailed) {
      const beganMs = performance.now()
      await complete(next++)
      outcome.waits.push(performance.now() - beganMs)
      dueMs += gapMs
      if (gapMs > 0) await delay(Math.max(0, dueMs - performance.now()))
    }
  }
  await Promise.all(Array.from({ length: atOnce }, runLane))
  return outcome
}

function withinLimit(response: Promise<unknown>): Promise<unknown> {
  return new Promise((resolve, reject) => {
    const timer = setTimeout(() => reject(new Error(`No response within ${REQUEST_MS_MAX} ms`)), REQUEST_MS_MAX).unref()
    void response.then(resolve, reject).finally(() => clearTimeout(timer))
  })
}

/** Waits until each server accepts a subscription. NATS creates its streams only for its first client. */
export async function untilServing(site: Pick<Site, 'targets'>): Promise<void> {
  for (const index of site.targets.keys()) {
    await until('a server accepts a client', async () => {
      const client = new TimedClient(clientOf(site, 'first', index))
      const isAccepted = await client
        .open()
        .then(() => client.subscribe(['first'], 1))
        .then(
          () => true,
          () => false,
        )
      await client.close(disconnectPacket)
      return isAccepted
    })
  }
}

async function prepareApps(site: Site, load: Load, qos: 0 | 1): Promise<Request> {
  let visits = 0
  const visit = async () => {
    const app = new TimedClient(clientOf(site, 'app', visits++))
    await app.open()
    for (let i = 0; i < FILTERS_PER_APP; i++) await app.subscribe([`apps/${app.options.clientId}/${i}`], qos)
    await app.close(disconnectPacket)
  }
  await runRequests(load, visit)
  return visit
}

async function prepareDevices(site: Site, load: Load): Promise<Request> {
  const arrive = async (index: number): Promise<TimedClient> => {
    const device = new TimedClient({ ...clientOf(site, 'device', index), clean: false, will: true })
    try {
      await device.open()
      await device.subscribe([`cmd/${index}/#`], 1)
    } catch (error) {
      await device.close()
      throw new Refusal((error as Error).message)
    }
    await device.publish(`status/${index}`, true)
    return device
  }
  await runRequests(load, async (index) => await (await arrive(index)).close(disconnectPacket))
  return async (index) => {
    if (!(await arrive(index)).sessionPresent) throw new Error(`Device ${index} has lost its session`)
  }
}

async function preparePublishes(site: Site): Promise<Request> {
  const backEnds = site.targets.map((_, i) => new BackEnd({ ...clientOf(site, 'back-end', i), clean: false }))
  for (const [i, backEnd] of backEnds.entries()) {
    await backEnd.open()
    await backEnd.subscribe([`data/${i}`], 1)
  }
  const publishers = await connectToEach(site, 'publisher')
  const { length } = publishers
  const publish = (index: number) => publishers[index % length]!.publish(`data/${(index + 1) % length}`)
  await runRequests(LONE_WARMUP, publish)
  await until('the messages arrive', async () =>
    backEnds.every(({ received }) => received >= LONE_WARMUP.requests / length),
  )
  return publish
}

async function prepareSubscribes(site: Site, _load: Load, qos: 0 | 1): Promise<Request> {
  let subscribers: TimedClient[] = []
  let filters = 0
  const subscribe = (index: number) => subscribers[index % subscribers.length]!.subscribe([`lone/${filters++}`], qos)
  // Clients take turns at the warm-up, because the filters of one session are limited.
  while (true) {
    subscribers = await connectToEach(site, `subscriber${filters}-`)
    if (filters >= LONE_WARMUP.requests) return subscribe
    await runRequests({ ...LONE_WARMUP, requests: WARMUP_FILTERS * subscribers.length }, subscribe)
    await Promise.all(subscribers.map((client) => client.close(disconnectPacket)))
  }
}

async function prepareQueues(site: Site, load: Load): Promise<Request> {
  const [publisher] = await connectToEach(site, 'publisher')
  const consumers: BackEnd[] = []
  for (let i = 0; i < WARMUP_DRAINS + load.requests; i++) {
    const session = { version: 5, clean: false, sessionExpirySeconds: 3_600, window: 20 } as const
    const consumer = new BackEnd({ ...clientOf(site, 'consumer', i), ...session })
    await consumer.open()
    await consumer.subscribe([`jobs/${i}`], 1)
    await consumer.close(disconnectPacket)
    await runRequests({ requests: QUEUED, atOnce: 500, gapMs: 0 }, () => publisher!.publish(`jobs/${i}`))
    consumers.push(consumer)
  }
  const drain = async () => {
    const consumer = consumers.shift()!
    await new Promise<void>((resolve, reject) => {
      consumer.onReceived = () => consumer.received >= QUEUED && resolve()
      consumer.open().catch(reject)
    })
    await consumer.close(disconnectPacket)
  }
  await runRequests({ ...load, requests: WARMUP_DRAINS }, drain)
  return drain
}

async function connectToEach(site: Site, name: string): Promise<TimedClient[]> {
  const clients = site.targets.map((_, i) => new TimedClient(clientOf(site, name, i)))
  await Promise.all(clients.map((client) => client.open()))
  return clients
}

function clientOf({ targets }: Pick<Site, 'targets'>, name: string, index: number): LinkOptions {
  const { host, port } = targets[index % targets.length]!
  return { host, port, version: 4, clientId: `${name}${index}` }
}
