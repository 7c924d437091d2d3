/** The clients that write and read streams, in the simulator and in the chaos run. */
import type { Packet } from 'mqtt-packet'
import { partitionOf } from '../../../../src/domain/connector-inbox.ts'
import type { TenantId } from '../../../../src/domain/ids.ts'
import type { StreamDefinition } from '../../../../src/stream/contract.ts'
import { partitionName, segmentKey } from '../../../../src/stream/store/schema.ts'
import { newHistory, type Publish } from '../../durability/checker.ts'
import { type ClientEnvironment, idOf, Peer, type PeerOptions, payloadOf } from '../../durability/peer.ts'
import { Publisher } from '../../durability/publisher.ts'
import { WillClient } from '../clients.ts'
import { CLOCK_SKEW_MS, type Excuses, type Listed, StreamChecker } from './checker.ts'
import { Reader, type ReaderOptions } from './reader.ts'

type Definition = Omit<StreamDefinition, 'tenant'>

export const TENANT = 'default' as TenantId

const DAY_MS = 86_400_000
/** Keeps every record of a run. Its size limit makes the segments small. */
const KEPT = { name: 'kept', filters: ['kept/#', 'kept/+/a'], retentionMs: DAY_MS, partitions: 3 }
const AGED = { name: 'aged', filters: ['brief/#'], retentionMs: 3_000, retentionBytes: 2 ** 30, partitions: 2 }
const SIZED = { name: 'sized', filters: ['brief/#'], retentionMs: DAY_MS, retentionBytes: 2 ** 17, partitions: 2 }

/** More than three times what any partition of that stream grows, in bytes per ms of load. */
const KEPT_BYTES_PER_MS = 200

const PUBLISH_EVERY_MS = 10
const WINDOW = 16
/** Makes the messages of the expiring streams large enough to reach the size limit. */
const PADDING = 'x'.repeat(1_000)
/** An upper bound on the stored bytes of a record, apart from its payload and padding. */
const OVERHEAD_BYTES = 200
/** The retention by size deletes whole segments, so it keeps at least this part of the limit. */
const KEPT_SHARE = 0.8
/** A reader's position is stored within this time after an acknowledgement, unless something fails. */
const POSITION_MS = 2_000

/** Returns the id under which a history knows a message. */
export type Identify = (message: { topic: string; payload: string }) => string

/** What the workload needs from a cluster. Its clients belong to the default tenant. */
export interface StreamCluster extends Omit<ClientEnvironment, 'history'> {
  /** Returns the stream's id. */
  create(definition: Definition): Promise<string>
  /** Queries all records of a stream, oldest first. */
  list(name: string, identify: Identify): Promise<Listed[]>
  /** Whether a node was down, stalled or cut off in this interval, or was still recovering from that. */
  failed(fromMs: number, untilMs: number): boolean
}

class PaddedPublisher extends Publisher {
  protected override send(packet: Packet): void {
    super.send(packet.cmd === 'publish' ? { ...packet, properties: { contentType: PADDING } } : packet)
  }
}

/** Publishes at QoS 0. Any of its messages may be lost, but each one that is recorded must reach the readers. */
class Qos0Publisher extends Peer {
  #number = 0

  publish(topic: string): void {
    const { way, clientId: publisher } = this
    if (!this.online || way === undefined) return
    const number = ++this.#number
    const id = `${publisher}-${number}`
    const unanswered = { sends: 1, sentMs: this.around.now(), answeredMs: null, outcome: 'unknown' } as const
    this.around.history.publishes.push({ id, publisher, topic, qos: 0, number, ways: [way], ...unanswered })
    this.send({ cmd: 'publish', topic, qos: 0, dup: false, retain: false, payload: payloadOf(id) })
  }

  protected override connected(): void {}

  protected override forgotten(): void {}

  protected override received(packet: Packet): void {
    this.notice('protocol', `unexpected ${packet.cmd}`)
  }
}

/** Writes to one stream that keeps everything and two that expire, and reads them in every way that a client can. */
export class StreamWorkload {
  readonly readers: Reader[] = []
  /** What the last {@link verify} counted. */
  counts: Record<string, number> = {}
  /** By client id, the records that expired between two that a reader received. */
  readonly skipped = new Map<string, number>()
  readonly #cluster: StreamCluster
  readonly #definitions: Definition[]
  readonly #partitions: string[] = []
  #splits = 0
  readonly #histories = { kept: newHistory(), brief: newHistory() }
  readonly #publishers: Publisher[]
  readonly #qos0: Qos0Publisher
  readonly #wills: WillClient[]
  /** The readers that keep moving between nodes. */
  readonly #movers: Reader[] = []
  /** The readers that are offline for most of each period of load. */
  readonly #sleepers: Reader[] = []
  /** Identifies the current period of load. Null between two. */
  #period: object | null = null

  /** @param loadMsMax an upper bound on the total duration of the load */
  constructor(cluster: StreamCluster, loadMsMax: number) {
    this.#cluster = cluster
    this.#definitions = [{ ...KEPT, retentionBytes: Math.ceil(loadMsMax * KEPT_BYTES_PER_MS) }, AGED, SIZED]
    const topics = ['1/a', '1/b', '2/a', '2/b', '3/a', '4/c'].map((topic) => `kept/${topic}`)
    this.#publishers = [
      ...([5, 4, 5] as const).map(
        (version, i) => new Publisher({ ...this.#options(`publisher${i}`, version), topics, window: WINDOW }),
      ),
      ...[0, 1].map((i) => {
        const own = { topics: ['a', 'b', 'c'].map((last) => `brief/${i}/${last}`), window: WINDOW, qos: 2 } as const
        return new PaddedPublisher({ ...this.#options(`padder${i}`, 5, 'brief'), ...own })
      }),
    ]
    this.#qos0 = new Qos0Publisher({ ...this.#options('qos0', 5), transient: true })
    this.#wills = [0, 1].map((i) => new WillClient(this.#options(`will${i}`, i === 0 ? 5 : 4), i === 0, 'kept/will'))
    this.#addReaders()
  }

  get clients(): Peer[] {
    return [...this.readers, ...this.#publishers, this.#qos0, ...this.#wills]
  }

  /** Creates the streams and connects the publishers. */
  async start(): Promise<void> {
    for (const definition of this.#definitions) {
      const id = await this.#cluster.create(definition)
      for (let at = 0; at < definition.partitions; at++)
        this.#partitions.push(partitionName({ tenant: TENANT, id }, at))
    }
    for (const peer of [...this.#publishers, this.#qos0]) peer.join()
  }

  /** Starts a period of load, which lasts until {@link calm} is called. */
  begin(): void {
    const { random, later } = this.#cluster
    const period = {}
    this.#period = period
    const soon = (ms: number, act: () => void) => later(ms, () => void (this.#period === period && act()))
    const oneOf = <Item>(items: readonly Item[]) => items[random.below(items.length)]!
    for (const peer of this.#wills) peer.join()
    for (const reader of this.readers) {
      reader.hurries = false
      soon(random.below(this.#sleepers.includes(reader) ? 1 : 2_000), () => reader.join())
    }
    for (const reader of this.#sleepers) soon(1_000, () => reader.leave(true))
    const step = () => {
      const publisher = oneOf(this.#publishers)
      if (publisher.budget < WINDOW) publisher.produce(1 + random.below(2))
      if (random.below(2) === 0) this.#qos0.publish(oneOf(['kept/1/a', 'kept/0/a']))
      if (random.below(100) === 0) publisher.drop()
      if (random.below(100) === 0) oneOf(this.#wills).drop()
      if (random.below(40) === 0) oneOf(this.#movers)[random.below(3) === 0 ? 'stray' : 'drop']()
      soon(PUBLISH_EVERY_MS, step)
    }
    step()
  }

  calm(): void {
    this.#period = null
    for (const publisher of this.#publishers) publisher.budget = 0
    for (const reader of this.readers) {
      reader.hurries = true
      reader.join()
    }
  }

  /** Returns the start of a random segment: one that has expired, is stored, or is still to be opened. */
  splitKey(): Uint8Array {
    const { random } = this.#cluster
    return segmentKey(this.#partitions[random.below(this.#partitions.length)]!, 1 + random.below(2 * ++this.#splits))
  }

  /** Describes a client that still waits for the broker, or returns null. */
  get waiting(): string | null {
    const publisher = this.#publishers.find(({ idle }) => !idle)
    if (publisher !== undefined) return `${publisher.clientId} is not acknowledged: ${publisher.waitsFor}`
    const peer = this.readers.find(({ subscribed }) => !subscribed) ?? this.#wills.find(({ online }) => !online)
    return peer === undefined ? null : `${peer.clientId} has no CONNACK or no SUBACK`
  }

  /** Checks the whole history, and returns the violations. Until the readers have caught up, these include `lost`. */
  async verify(): Promise<string[]> {
    const { kept, brief } = this.#histories
    const violations = [...kept.anomalies, ...brief.anomalies].map(
      ({ kind, session, detail }) => `${kind}: ${detail} (${session})`,
    )
    const counts: Record<string, number> = {}
    const count = (name: string, by: number) => (counts[`stream${name}`] = (counts[`stream${name}`] ?? 0) + by)
    for (const definition of this.#definitions) {
      const { name } = definition
      const { publishes } = name === KEPT.name ? kept : brief
      // A late will can be recorded and received during the query, which would not list it.
      const readers = this.readers
        .filter(({ stream }) => stream === name)
        .map(({ clientId, readings }) => ({
          clientId,
          readings: readings.map((each) => ({ ...each, receipts: [...each.receipts] })),
        }))
      const records = await this.#cluster.list(name, idOf)
      const checker = new StreamChecker(publishes, this.#excuses(definition), this.#cluster.now())
      checker.checkRecords(records)
      if (name !== KEPT.name) checker.expectPublishOrder()
      for (const { clientId, readings } of readers) {
        this.skipped.set(clientId, sum(readings.map((reading) => checker.checkReading(reading))))
        count('Deliveries', sum(readings.map(({ receipts }) => receipts.length)))
      }
      violations.push(...checker.violations.map((violation) => `${violation} in ${name}`))
      for (const [kind, by] of Object.entries(checker.excused)) count(kind[0]!.toUpperCase() + kind.slice(1), by)
      if (name === KEPT.name) count('Records', records.length)
      else count(name === AGED.name ? 'DeletedByAge' : 'DeletedBySize', countDeleted(publishes, records))
    }
    this.counts = counts
    return violations
  }

  end(): void {
    this.#period = null
    for (const peer of this.clients) {
      peer.leave(false)
      peer.closeAbandoned()
    }
  }

  #addReaders(): void {
    const add = (name: string, version: 4 | 5, options: Partial<ReaderOptions>, group?: Reader[]) => {
      const defaults = { stream: KEPT.name, filter: '#', start: 'earliest' as const }
      const reader = new Reader({ ...this.#options(name, version), ...defaults, ...options })
      this.readers.push(reader)
      group?.push(reader)
    }
    add('steady', 5, {})
    add('mover', 5, { receiveMaximum: 10, ackMs: 10 }, this.#movers)
    add('mover-latest', 4, { filter: 'kept/+/a', start: 'latest' }, this.#movers)
    add('mover-timed', 5, { filter: 'kept/1/#', start: 700 }, this.#movers)
    add('clean-topic', 4, { filter: 'kept/2/b', transient: true }, this.#movers)
    add('clean-latest', 5, { start: 'latest', transient: true }, this.#movers)
    add('clean-timed', 5, { start: 700, transient: true }, this.#movers)
    add('slow', 5, { receiveMaximum: 2, ackMs: 50 })
    add('sleeper', 4, { start: 'latest' }, this.#sleepers)
    for (const { name: stream } of [AGED, SIZED]) {
      add(`${stream}-mover`, 4, { stream, ackMs: 10 }, this.#movers)
      add(`${stream}-slow`, 5, { stream, receiveMaximum: 1, ackMs: 100 })
      add(`${stream}-sleeper`, 5, { stream, filter: 'brief/0/#' }, this.#sleepers)
    }
  }

  #options(name: string, version: 4 | 5, history: 'kept' | 'brief' = 'kept'): PeerOptions {
    const surroundings = { ...this.#cluster, history: this.#histories[history] }
    return { clientId: `stream-${name}`, version, patienceMs: 3_000, redialMsMax: 400, surroundings }
  }

  #excuses({ name, retentionMs, retentionBytes, partitions }: Definition): Excuses {
    const { publishes } = this.#histories.brief
    const isPushedOut = (publish: Publish, atMs: number) => {
      const partition = partitionOf(publish.topic, partitions)
      let bytes = 0
      for (const { id, topic, sentMs, answeredMs, outcome } of publishes) {
        if (sentMs > atMs || bytes > retentionBytes) break
        if (outcome === 'ok' && answeredMs! < publish.sentMs) continue
        if (partitionOf(topic, partitions) === partition)
          bytes += payloadOf(id).length + PADDING.length + OVERHEAD_BYTES
      }
      return bytes >= (retentionBytes / partitions) * KEPT_SHARE
    }
    return {
      mayHaveExpired: (publish, atMs) =>
        name === SIZED.name ? isPushedOut(publish, atMs) : publish.sentMs + retentionMs <= atMs + CLOCK_SKEW_MS,
      mayHaveLostPosition: (confirmedMs, untilMs) =>
        this.#cluster.failed(confirmedMs, Math.min(confirmedMs + POSITION_MS, untilMs)),
    }
  }
}

function sum(numbers: readonly number[]): number {
  return numbers.reduce((a, b) => a + b, 0)
}

/** Counts the acknowledged publishes that have no record. */
function countDeleted(publishes: readonly Publish[], records: readonly Listed[]): number {
  const ids = new Set(records.map(({ id }) => id))
  return publishes.filter(({ id, outcome }) => outcome === 'ok' && !ids.has(id)).length
}
