/** The loads of the scale model. Each keeps the cluster saturated, and fails if a message is lost or a client is disconnected. */
import { setTimeout as delay } from 'node:timers/promises'
import { disconnectPacket, PUBACK, PublishRing } from '../../../src/loadgen/codec.ts'
import { Fleet } from '../../../src/loadgen/fleet/fleet.ts'
import { Link } from '../../../src/loadgen/link.ts'
import { loopbackSource } from '../../../src/loadgen/source-address.ts'
import type { Target } from '../../../src/loadgen/spec.ts'
import { OrderedTracker } from '../../../src/loadgen/tracker.ts'
import { createStream, verifyRecorded } from '../../features/stream/api.ts'
import { reach, sum } from '../../features/stream/load.ts'
import type { LocalCluster } from '../../harness/brokers/local-cluster.ts'
import { fleetSpec, untilOnline } from '../../harness/clients/devices.ts'
import { nodeOf } from '../../harness/clients/publishers.ts'

export interface WorkloadOptions {
  /** Publishers, each with one message in flight. */
  pairs: number
  /** New devices per run of `arrivals`. */
  devices: number
}

export interface Workload {
  /** The operations that have completed so far. */
  completed(): number
  /** Warms up for about `seconds`. By default, {@link run} does that. */
  warmUp?(seconds: number): Promise<void>
  /** Lets the load run for `seconds`. A load of a fixed size runs to its end instead. */
  run(seconds: number): Promise<void>
  /** Ends the load, verifies its result and disconnects its clients. */
  stop(): Promise<void>
}

type Start = (cluster: LocalCluster, options: WorkloadOptions) => Promise<Workload>

export const WORKLOADS = { connects, persistent, group, retained, stream, arrivals } satisfies Record<string, Start>
export type WorkloadName = keyof typeof WORKLOADS

const CONNECTS_IN_FLIGHT = 200
const GROUP_MEMBERS = 12
const PAYLOAD_BYTES = 64
const RETAINED_TOPICS_PER_PUBLISHER = 10
const STREAM_PARTITIONS = 6
/** The broker responds or closes the connection within 30 s, so a longer wait is a fault. */
const REPLY_SECONDS_MAX = 45
const ARRIVAL_SECONDS_MAX = 120

const wait = (seconds: number): Promise<void> => delay(seconds * 1_000)

/** Clean sessions that connect and disconnect. */
async function connects({ target }: LocalCluster): Promise<Workload> {
  let started = 0
  let completed = 0
  let isStopping = false
  const loops = inParallel(async () => {
    while (!isStopping) {
      const i = started++
      const { host, port } = nodeOf(target, i)
      const link = new Link({ host, port, version: 4, clientId: `connect${i}`, localAddress: loopbackSource(host, i)! })
      await link.open()
      await link.close(disconnectPacket)
      completed++
    }
  })
  return {
    completed: () => completed,
    run: (seconds) => Promise.race([wait(seconds), loops]),
    stop: () => {
      isStopping = true
      return loops
    },
  }
}

/** QoS 1 pairs. Each subscriber has a persistent session, on the node after its publisher's. */
async function persistent({ target }: LocalCluster, { pairs }: WorkloadOptions): Promise<Workload> {
  const publishers = Array.from({ length: pairs }, (_, i) => new Publisher(target, i, [`pairs/${i}`], false))
  const subscribers = publishers.map((publisher, i) => new Subscriber(target, i, publisher))
  await forEach(subscribers, async (subscriber, i) => {
    await subscriber.open()
    await subscriber.subscribe([`pairs/${i}`], 1)
  })
  const received = () => sum(subscribers.map(({ tracker }) => tracker.received))
  const load = await publish(publishers, async (sent) => {
    await reach(sent, 'received', received)
    const reordered = sum(subscribers.map(({ tracker }) => tracker.outOfOrder))
    if (reordered > 0) throw new Error(`${reordered} messages arrived out of order`)
    await forEach(subscribers, (subscriber) => subscriber.close(disconnectPacket))
  })
  return { ...load, completed: received }
}

/** QoS 1 messages for one shared group, whose members have persistent sessions. It counts the delivered ones. */
async function group({ target }: LocalCluster, { pairs }: WorkloadOptions): Promise<Workload> {
  const publishers = Array.from({ length: pairs }, (_, i) => new Publisher(target, i, [`fleet/${i}`], false))
  const members = Array.from({ length: GROUP_MEMBERS }, (_, i) => new Member(target, i, publishers))
  await forEach(members, async (member) => {
    await member.open()
    await member.subscribe(['$share/back-end/fleet/#'], 1)
  })
  const received = () => sum(publishers.map(({ subscriber }) => subscriber!.received))
  for (const publisher of publishers) publisher.subscriber = new OrderedTracker()
  const load = await publish(publishers, async (sent) => {
    await reach(sent, 'received', received)
    await forEach(members, (member) => member.close(disconnectPacket))
  })
  return { ...load, completed: received }
}

/** Retained QoS 1 messages without subscribers. */
function retained({ target }: LocalCluster, { pairs }: WorkloadOptions): Promise<Workload> {
  const topicsOf = (i: number) => Array.from({ length: RETAINED_TOPICS_PER_PUBLISHER }, (_, k) => `state/${i}/${k}`)
  const publishers = Array.from({ length: pairs }, (_, i) => new Publisher(target, i, topicsOf(i), true))
  return publish(publishers, async () => {})
}

/** QoS 1 messages that a stream records. */
async function stream({ target }: LocalCluster, { pairs }: WorkloadOptions): Promise<Workload> {
  await createStream(target, { name: 'model', filters: ['recorded/#'], partitions: STREAM_PARTITIONS })
  const publishers = Array.from({ length: pairs }, (_, i) => new Publisher(target, i, [`recorded/${i}`], false))
  return await publish(publishers, (sent) => verifyRecorded(target, 'model', sent))
}

/** New devices that connect with a persistent session and a will, subscribe, and publish a retained status. */
async function arrivals({ nodes }: LocalCluster, { devices }: WorkloadOptions): Promise<Workload> {
  const fleets: Fleet[] = []
  let started = 0
  const run = async () => {
    const prefix = `fleet${started++}`
    const times = { arrivalSeconds: 1, intervalSeconds: 0, timeoutSeconds: REPLY_SECONDS_MAX }
    const fleet = new Fleet(fleetSpec(nodes, { devices, ...times, topicPrefix: `${prefix}/`, clientIdPrefix: prefix }))
    fleets.push(fleet)
    await fleet.start()
    const isOnline = await untilOnline(fleet, ARRIVAL_SECONDS_MAX)
    const { counts, reasons } = fleet.recorder
    if (isOnline && counts.timeouts + counts.disconnects === 0) return
    throw new Error(`Devices failed to arrive: ${JSON.stringify({ ...counts, reasons: [...reasons] })}`)
  }
  const stop = async () => void (await Promise.all(fleets.splice(0).map((fleet) => fleet.stop(true))))
  return {
    completed: () => sum(fleets.map(({ recorder }) => recorder.counts.online)),
    warmUp: async (seconds) => {
      for (const endMs = performance.now() + seconds * 1_000; performance.now() < endMs; await stop()) await run()
    },
    run,
    stop,
  }
}

/** Connects and starts the publishers. At the end, `verify` gets the number of messages that they have sent. */
async function publish(publishers: Publisher[], verify: (sent: number) => Promise<unknown>): Promise<Workload> {
  await forEach(publishers, (publisher) => publisher.open())
  for (const publisher of publishers) publisher.setRunning(true)
  const completed = () => sum(publishers.map(({ acknowledged }) => acknowledged))
  return {
    completed,
    run: wait,
    stop: async () => {
      for (const publisher of publishers) publisher.setRunning(false)
      const sent = sum(publishers.map((publisher) => publisher.sent))
      await reach(sent, 'acknowledged', completed)
      await verify(sent)
      await forEach(publishers, (publisher) => publisher.close(disconnectPacket))
    },
  }
}

async function inParallel(loop: () => Promise<void>): Promise<void> {
  await Promise.all(Array.from({ length: CONNECTS_IN_FLIGHT }, loop))
}

function forEach<Item>(items: readonly Item[], work: (item: Item, i: number) => Promise<void>): Promise<void> {
  let next = 0
  return inParallel(async () => {
    for (let i = next++; i < items.length; i = next++) await work(items[i]!, i)
  })
}

/** Sends its next message when the last one is acknowledged and, if it has a subscriber, received. */
class Publisher extends Link {
  sent = 0
  acknowledged = 0
  subscriber: OrderedTracker | null = null
  readonly #ring: PublishRing
  #packetId = 1
  #isRunning = false

  constructor(target: Target, index: number, topics: readonly string[], retain: boolean) {
    const { host, port } = nodeOf(target, index)
    super({ host, port, version: 4, clientId: `publisher${index}` })
    const message = { version: 4, qos: 1, retain, payloadBytes: PAYLOAD_BYTES } as const
    this.#ring = new PublishRing({ ...message, publisher: index, topics, slotsMin: 1 })
  }

  setRunning(isRunning: boolean): void {
    this.#isRunning = isRunning
    this.sendIfDue()
  }

  sendIfDue(): void {
    const { sent } = this
    if (!this.#isRunning || this.acknowledged < sent || (this.subscriber?.received ?? sent) < sent) return
    const { bytes, starts, slots } = this.#ring
    const slot = sent % slots
    this.#packetId = this.#ring.stamp(slot, 1, this.sent++, 0, this.#packetId)
    this.append(bytes, starts[slot]!, starts[slot + 1]!)
    this.flush()
  }

  override onAck(): void {
    this.acknowledged++
    this.sendIfDue()
  }
}

class Subscriber extends Link {
  readonly tracker = new OrderedTracker()
  readonly #publisher: Publisher

  constructor(target: Target, index: number, publisher: Publisher) {
    const { host, port } = nodeOf(target, index + 1)
    super({ host, port, version: 4, clientId: `subscriber${index}`, clean: false })
    this.#publisher = publisher
    publisher.subscriber = this.tracker
  }

  override onPublish(_head: number, packetId: number, payload: number): void {
    this.tracker.accept(this.view.getUint32(payload + 4, true))
    this.appendAck(PUBACK, packetId)
  }

  protected override onChunkEnd(): void {
    this.flush()
    this.#publisher.sendIfDue()
  }
}

class Member extends Link {
  readonly #publishers: readonly Publisher[]
  readonly #served: Publisher[] = []

  constructor(target: Target, index: number, publishers: readonly Publisher[]) {
    const { host, port } = nodeOf(target, index)
    super({ host, port, version: 4, clientId: `member${index}`, clean: false })
    this.#publishers = publishers
  }

  override onPublish(_head: number, packetId: number, payload: number): void {
    const publisher = this.#publishers[this.view.getUint32(payload, true)]!
    publisher.subscriber!.accept(this.view.getUint32(payload + 4, true))
    this.appendAck(PUBACK, packetId)
    this.#served.push(publisher)
  }

  protected override onChunkEnd(): void {
    // All links share one write buffer, so the acknowledgements are sent first.
    this.flush()
    for (const publisher of this.#served.splice(0)) publisher.sendIfDue()
  }
}
