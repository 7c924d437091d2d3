import { BrokerError } from '../../../../src/base/errors.ts'
import { partitionOf } from '../../../../src/domain/connector-inbox.ts'
import type { TenantId } from '../../../../src/domain/ids.ts'
import { NO_BYTES, NO_EXPIRY } from '../../../../src/domain/message.ts'
import { topicMatches } from '../../../../src/domain/topic.ts'
import type { PartitionPage, PartitionRead, Stream, StreamRecord, StreamRef } from '../../../../src/stream/contract.ts'
import type { World } from '../../../simulation/simulator/world.ts'

const EXAMINED_MAX = 2_000

interface Partition {
  records: StreamRecord[]
  firstOffset: number
  listeners: Set<(nextOffset: number) => void>
  /** `failing` rejects each request, and `hanging` does so after 30 s. */
  fault: 'failing' | 'hanging' | null
}

/** The read side of a stream store and its catalog, in memory, with random latency. It is cheap enough for a fleet. */
export class ModelStore {
  reads = 0
  inFlight = 0
  inFlightMax = 0
  /** How long the records of a partition may take from their time until they are appended. */
  commitMsOf = (_partition: number) => 0
  readonly #world: World
  readonly #streams = new Map<string, Stream>()
  readonly #partitions = new Map<string, Partition[]>()
  readonly #listeners = new Set<(changed: Stream[]) => void>()
  readonly catalog = {
    get: (_: TenantId, name: string) => this.#streams.get(name) ?? null,
    watch: (listener: (changed: Stream[]) => void) => {
      this.#listeners.add(listener)
      return () => void this.#listeners.delete(listener)
    },
  }

  constructor(world: World) {
    this.#world = world
  }

  create(name: string, partitions: number, more: Partial<Stream> = {}): Stream {
    const id = `id${this.#partitions.size}`
    const empty = (): Partition => ({ records: [], firstOffset: 0, listeners: new Set(), fault: null })
    this.#partitions.set(id, Array.from({ length: partitions }, empty))
    const definition = { tenant: 'acme' as TenantId, name, filters: ['#'], retentionMs: 1, retentionBytes: 1 }
    const stream = { ...definition, partitions, id, version: 1, createdMs: 0, declaredBy: [] }
    return this.publish(name, { ...stream, state: 'recording', ...more })!
  }

  /** Sets or deletes a catalog entry. */
  publish(name: string, stream: Stream | null): Stream | null {
    const changed = stream ?? this.#streams.get(name)!
    if (stream === null) this.#streams.delete(name)
    else this.#streams.set(name, stream)
    for (const listener of this.#listeners) listener([changed])
    return stream
  }

  partition({ id }: StreamRef, partition: number): Partition {
    return this.#partitions.get(id)![partition]!
  }

  append(stream: StreamRef, topic: string, payload = NO_BYTES, timeMs = this.#world.clock.now()): StreamRecord {
    const partition = partitionOf(topic, stream.partitions)
    const { records, listeners } = this.partition(stream, partition)
    const fields = { qos: 1, retain: false, properties: NO_BYTES, expirySeconds: NO_EXPIRY, timestamp: 1 } as const
    const record = { partition, offset: records.length, timeMs, message: { ...fields, topic, payload, publisher: 'p' } }
    records.push(record)
    for (const listener of listeners) listener(records.length)
    return record
  }

  status(stream: StreamRef) {
    const statusOf = ({ records, firstOffset }: Partition) => ({
      firstOffset,
      nextOffset: records.length,
      messages: records.length - firstOffset,
      bytes: 0,
      oldestMs: records[firstOffset]?.timeMs ?? null,
      newestMs: records.at(-1)?.timeMs ?? null,
    })
    return this.#request(stream, 0, () => this.#partitions.get(stream.id)!.map(statusOf))
  }

  seek(stream: StreamRef, partition: number, timeMs: number): Promise<number> {
    return this.#request(stream, partition, ({ records, firstOffset }) =>
      Math.max(firstOffset, records.filter((each) => each.timeMs < timeMs).length),
    )
  }

  read(stream: StreamRef, partition: number, read: PartitionRead): Promise<PartitionPage> {
    return this.#request(stream, partition, ({ records: all, firstOffset }) => {
      let start = Math.max(read.start, firstOffset)
      let end = Math.min(read.end ?? all.length, all.length)
      const records: StreamRecord[] = []
      let examinedMs = null
      for (let bytes = 0, examined = 0; start < end && examined < EXAMINED_MAX; examined++) {
        if (records.length >= read.messagesMax || bytes >= read.bytesMax) break
        const record = all[read.reverse ? --end : start++]!
        examinedMs = record.timeMs
        if (read.filter !== null && !topicMatches(read.filter, record.message.topic)) continue
        records.push({ ...record })
        bytes += record.message.payload.length
      }
      const closedMs = this.#world.clock.now() - this.commitMsOf(partition)
      const next = read.reverse ? end : start
      return { records, next, examinedMs, done: start >= end, firstOffset, nextOffset: all.length, closedMs }
    })
  }

  watch(stream: StreamRef, partition: number, listener: (nextOffset: number) => void): () => void {
    const { listeners } = this.partition(stream, partition)
    listeners.add(listener)
    return () => void listeners.delete(listener)
  }

  localNextOffset = () => null
  leader = () => ''

  async #request<Result>(stream: StreamRef, index: number, answer: (partition: Partition) => Result): Promise<Result> {
    const { clock, random } = this.#world
    const wait = (ms: number) => new Promise<void>((resolve) => clock.after(ms, resolve))
    const partition = this.partition(stream, index)
    const { fault } = partition
    this.reads++
    this.inFlightMax = Math.max(this.inFlightMax, ++this.inFlight)
    await wait(fault === 'hanging' ? 30_000 : 1 + random.below(2))
    const result = answer(partition)
    await wait(random.below(2))
    this.inFlight--
    if (fault !== null) throw new BrokerError('NO_QUORUM', 'The range has no quorum')
    return result
  }
}
