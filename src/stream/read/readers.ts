import { BrokerError, errorMessage } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import type { MetricSink, MetricSource } from '../../base/metrics.ts'
import type { Clock, Random } from '../../base/time/clock.ts'
import type { TenantId } from '../../domain/ids.ts'
import type { EventBus } from '../../events/index.ts'
import type { ReadBudget } from '../../kv/flow/read-budget.ts'
import type { ReadScheduler } from '../../kv/flow/read-scheduler.ts'
import type { Peers } from '../../rpc/index.ts'
import type { StreamCatalog } from '../catalog/index.ts'
import type {
  ReaderOptions,
  ReaderStatus,
  Stream,
  StreamPosition,
  StreamReader,
  StreamRef,
  StreamStart,
  StreamStore,
} from '../contract.ts'
import { Feed } from './feed.ts'
import { Locator } from './locator.ts'
import { LongPolls } from './long-poll.ts'
import { ReaderMemory } from './memory.ts'
import { collectReaders, type ReaderGroup } from './metrics.ts'
import { Reader, type ReaderParts } from './reader.ts'

/** Minimum time between two warnings about failed reads of a stream. */
const WARNING_INTERVAL_MS = 10_000

export interface StreamReadersOptions {
  clock: Clock
  readScheduler: ReadScheduler
  readBudget: ReadBudget
  store: Pick<StreamStore, 'status' | 'seek' | 'read' | 'watch' | 'localNextOffset' | 'leader'>
  catalog: Pick<StreamCatalog, 'get' | 'watch'>
  peers: Peers
  defer(callback: () => void): void
  events: Pick<EventBus, 'report'>
  random: Random
  log: Logger
}

/** A group outlives its readers while the stream exists, so that its counters do not fall. */
interface Group extends ReaderGroup {
  readonly tenant: TenantId
  readonly readers: Set<Reader>
  feed: Feed | null
  /** The monotonic time before which a failed read is not logged again. */
  quietUntilMs: number
}

/** The stream readers of one node. */
export class StreamReaders implements MetricSource {
  readonly #options: StreamReadersOptions
  readonly #groups = new Map<string, Group>()
  readonly #locator: Locator
  readonly #parts: ReaderParts
  #unwatch: (() => void) | null = null
  #failures = 0
  #isStopped = false

  constructor(options: StreamReadersOptions) {
    const { store, peers, clock, random, defer, readScheduler, readBudget } = options
    this.#options = options
    this.#locator = new Locator(store)
    this.#parts = {
      store,
      clock,
      random,
      defer,
      readScheduler,
      longPolls: new LongPolls(peers, store, clock),
      memory: new ReaderMemory(readBudget, () => [...this.#groups.values()].flatMap(({ readers }) => [...readers])),
      missed: (reader, count) => this.#reportMissed(reader, count),
      readFailed: (stream, partition, error) => this.#reportFailure(stream, partition, error),
      closed: (reader) => {
        const group = this.#groupOf(reader.options)
        if (group?.readers.delete(reader)) this.#update(group)
      },
    }
  }

  /** Turns a start into a position. `latest` precedes every record that is acknowledged after the call resolves. */
  locate(stream: Stream, start: StreamStart): Promise<StreamPosition> {
    if (stream.state !== 'restoring') return this.#locator.locate(stream, start)
    return Promise.reject(new BrokerError('UNAVAILABLE', `Stream "${stream.name}" is being restored from a backup`))
  }

  open(options: ReaderOptions): StreamReader {
    const { tenant, name } = options
    let group = this.#groupOf(options)
    if (group === undefined) {
      const counts = { delivered: 0, missed: 0 }
      group = { tenant, name, readers: new Set(), counts, feed: null, quietUntilMs: 0 }
      this.#groups.set(keyOf(group), group)
    }
    this.#unwatch ??= this.#options.catalog.watch((changed) => {
      for (const affected of changed.flatMap((stream) => this.#groupOf(stream) ?? [])) this.#update(affected)
    })
    const reader = new Reader(options, group.counts, this.#parts)
    reader.bind(group.feed)
    group.readers.add(reader)
    this.#update(group)
    return reader
  }

  list(tenant: TenantId, name: string): ReaderStatus[] {
    return [...(this.#groupOf({ tenant, name })?.readers ?? [])].map((reader) => {
      const { clientId, subscription } = reader.options
      return { clientId, subscription, position: reader.position(), missed: reader.missed }
    })
  }

  stop(): void {
    this.#isStopped = true
    this.#unwatch?.()
    for (const group of this.#groups.values()) this.#update(group)
  }

  /** @param streams the streams whose series exist before their first reader, so that their counters start at 0 */
  collect(sink: MetricSink, streams: Iterable<{ tenant: TenantId; name: string }> = []): void {
    const unread = [...streams]
      .filter((stream) => this.#groupOf(stream) === undefined)
      .map(({ tenant, name }) => ({ tenant, name, readers: new Set<Reader>(), counts: { delivered: 0, missed: 0 } }))
    collectReaders(sink, [...this.#groups.values(), ...unread], this.#options.clock.now())
    const bytesHelp = 'Approximate memory of the records that stream readers have buffered'
    sink.gauge('flockmq_stream_reader_buffered_bytes', bytesHelp, this.#options.readBudget.streamBytes)
    sink.counter('flockmq_stream_reader_retries_total', 'Failed reads for stream readers', this.#failures)
  }

  #groupOf(stream: { tenant: TenantId; name: string }): Group | undefined {
    return this.#groups.get(keyOf(stream))
  }

  /** Points a group's readers at the stream that has its name now. */
  #update(group: Group): void {
    const stream = this.#isStopped ? null : this.#options.catalog.get(group.tenant, group.name)
    if (stream === null && group.readers.size === 0) this.#groups.delete(keyOf(group))
    const readable = stream?.state === 'restoring' ? null : stream
    if (readable?.id === group.feed?.stream.id) return
    group.feed = readable && new Feed(readable, this.#parts)
    for (const reader of group.readers) reader.bind(group.feed)
  }

  #reportMissed({ options }: Reader, count: number): void {
    const { tenant, name: stream, clientId, subscription: filter } = options
    this.#options.events.report('stream.missed', tenant, clientId, 0, { stream, filter, count })
  }

  #reportFailure(stream: StreamRef, partition: number, error: unknown): void {
    // The partitions of a stream that is being created or deleted are briefly missing.
    if (error instanceof BrokerError && (error.code === 'NOT_FOUND' || error.code === 'CLOSED')) return
    this.#failures++
    const group = [...this.#groups.values()].find(({ feed }) => feed?.stream === stream)
    const nowMs = this.#options.clock.monotonic()
    if (group === undefined || nowMs < group.quietUntilMs) return
    group.quietUntilMs = nowMs + WARNING_INTERVAL_MS
    const fields = { tenant: group.tenant, stream: group.name, partition, error: errorMessage(error) }
    this.#options.log.warn(fields, 'Cannot read a stream for its subscribers: retrying')
  }
}

function keyOf({ tenant, name }: { tenant: string; name: string }): string {
  return `${name}/${tenant}`
}
