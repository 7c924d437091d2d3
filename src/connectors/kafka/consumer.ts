/**
 * Reads Kafka topics as a member of a consumer group. For each Kafka broker that leads some of its partitions, it
 * loops: fetch records, deliver them, commit their offsets. It therefore holds only one response per broker, and never
 * commits a record that FlockMQ has not acknowledged.
 */
import { hash } from 'node:crypto'
import {
  Base,
  type Callback,
  type Connection,
  Consumer,
  kGetConnection,
  NetworkError,
  ROUNDROBIN_ASSIGNOR,
} from '@platformatic/kafka'
import type { fetchV17, listOffsetsV9, offsetCommitV9 } from '@platformatic/kafka/apis'
import { BrokerError } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import type { Clock } from '../../base/time/clock.ts'
import { assignRoundRobin } from './assigner.ts'
import { type LogEntry, readLog } from './batches.ts'
import {
  describeError,
  errorName,
  HOLD_MS_MAX,
  type KafkaClient,
  STALE_METADATA_ERRORS,
  type TopicMetadata,
} from './client.ts'
import type { BrokerAddress } from './definition.ts'
import type { FetchResponse } from './responses.ts'

/**
 * The session timeout in the Kafka consumer group. If a FlockMQ node dies, Kafka gives its partitions to other
 * consumers after this time. It must therefore be below 15 s, the longest that a FlockMQ failover is allowed to take.
 */
const SESSION_TIMEOUT_MS = 10_000
const HEARTBEAT_INTERVAL_MS = 1000
/**
 * How many times to retry joining the Kafka consumer group, or finding its coordinator. A new Kafka cluster elects one
 * only on first use, which takes a moment.
 */
const COORDINATOR_RETRIES = 10
const COORDINATOR_RETRY_MS = 200
const LEAVE_TIMEOUT_MS = 1000
const METADATA_INTERVAL_MS = 60_000
const FETCH_WAIT_MS = 500
/** Minimum duration of a fetch that brings nothing, so that a broker which does not wait causes no busy loop. */
const EMPTY_FETCH_MS_MIN = 250
/** Maximum size of Kafka's response to a fetch request. Kafka exceeds it only if a single record batch is larger. */
const FETCH_BYTES_MAX = 1 << 20
const PARTITION_BYTES_MAX = 256 << 10
/** Maximum number of records from one Kafka broker that may wait for FlockMQ's acknowledgement. */
const DELIVERIES_MAX = 1000
/** Once the records that wait for FlockMQ's acknowledgement have this many bytes, no further one is added. */
const DELIVERY_BYTES_MAX = 4 << 20
/** How long after a partition has failed the leaders are looked up again. The other partitions are read meanwhile. */
const LEADER_LOOKUP_MS = 500
const WARNING_INTERVAL_MS = 60_000
const CONSUMER_REPLICA_ID = -1
const READ_COMMITTED = 1
const NO_EPOCH = -1
const START_TIMESTAMPS = { earliest: -2n, latest: -1n }
/** The Kafka errors with which an offset commit fails when the consumer group has rebalanced or is rebalancing. */
const REBALANCE_ERRORS = ['REBALANCE_IN_PROGRESS', 'ILLEGAL_GENERATION', 'UNKNOWN_MEMBER_ID']
/** The Kafka errors that suspend the reading of one partition, and leave the connection open. */
const PARTITION_ERRORS = [...STALE_METADATA_ERRORS, 'OFFSET_NOT_AVAILABLE', 'KAFKA_STORAGE_ERROR', 'CORRUPT_MESSAGE']

export interface ConsumerSettings {
  groupId: string
  topics: readonly TopicMetadata[]
  startFrom: 'earliest' | 'latest'
  clock: Clock
  logger: Logger
  /** Resolves once FlockMQ has acknowledged the entries. */
  deliver(entries: readonly LogEntry[]): Promise<unknown>
  /** Called once, with the error that stopped the consumer. */
  lost(error: Error): void
}

/** An assigned partition, and the offset of its next record. */
interface Position {
  topic: TopicMetadata
  partition: number
  /** Negative while the partition has no valid offset, so that `startFrom` applies. */
  offset: bigint
  /** When a failure of the partition was last logged. */
  warnedMs: number
}

/** A period in which the partitions are read from the same leaders. */
interface Round {
  membership: Membership
  /** Infinite until a partition fails. */
  endMs: number
  /** The partitions that have failed. They are read again in the next round. */
  suspended: Set<Position>
}

/** This consumer's id and assigned partitions in a Kafka consumer group, valid until the next rebalance. */
interface Membership {
  generationId: number
  memberId: string
  assignments: { topic: string; partitions: number[] }[]
}

/** The fetch request is the library's, and its response is parsed in responses.ts. */
interface FetchApi {
  createRequest: typeof fetchV17.createRequest
  parseResponse(): FetchResponse
}

/** The Kafka library's consumer. It is used only to take part in the consumer group, not to fetch records. */
class GroupMember extends Consumer {
  /**
   * The Kafka library calls this without a broker when the group coordinator has left the Kafka cluster. Fail
   * immediately, because the library would otherwise spend all its retries on the same coordinator.
   */
  override [kGetConnection](broker: BrokerAddress | undefined, callback: Callback<Connection>): void {
    if (broker) super[kGetConnection](broker, callback)
    else callback(new NetworkError('The Kafka broker is no longer in the Kafka cluster', { canRetry: false }))
  }
}

export class KafkaConsumer {
  readonly #settings: ConsumerSettings
  readonly #fetcher: KafkaClient
  readonly #group: KafkaClient<Consumer>
  /** The current membership in the Kafka consumer group. Null during a rebalance and after `close`. */
  #membership: Membership | null = null
  /** Resolves when the fetch loops started before the latest consumer group rebalance have ended. */
  #reading: Promise<void> = Promise.resolve()
  #isClosed = false

  /** Starts joining the Kafka consumer group in the background. */
  constructor(client: KafkaClient, settings: ConsumerSettings) {
    this.#settings = settings
    this.#fetcher = client.sibling((options) => new Base(options))
    this.#group = client.sibling((options) => {
      return new GroupMember({
        ...options,
        groupId: settings.groupId,
        partitionAssigner: assignRoundRobin,
        sessionTimeout: SESSION_TIMEOUT_MS,
        rebalanceTimeout: HOLD_MS_MAX,
        heartbeatInterval: HEARTBEAT_INTERVAL_MS,
        retries: COORDINATOR_RETRIES,
        retryDelay: () => (this.#isClosed ? 0 : COORDINATOR_RETRY_MS),
      })
    })
    const group = this.#group.library
    const failGroup = (error: unknown): void =>
      this.#fail(
        new BrokerError('UNAVAILABLE', `Kafka consumer group ${settings.groupId} failed: ${describeError(error)}`),
      )
    group.topics.trackAll(...settings.topics.map(({ name }) => name))
    group.on('error', failGroup)
    group.on('client:close', () => failGroup(this.#group.failure))
    group.on('consumer:heartbeat:error', ({ error }) => failGroup(error))
    // If this member leads the group, it must assign the partitions that the other members' topics have now.
    group.on('consumer:group:rebalance', () => group.clearMetadata())
    group.on('consumer:group:join', () => this.#onJoined())
    this.#stayInGroup().catch((error) => this.#fail(error))
  }

  /**
   * Stops reading immediately, and leaves the Kafka consumer group. Another consumer can then take over the partitions
   * without waiting for Kafka's session timeout.
   */
  close(): void {
    if (this.#isClosed) return
    this.#isClosed = true
    this.#membership = null
    this.#fetcher.close()
    const left = this.#group.run('group leave', async () => this.#group.library.leaveGroup())
    const close = (): void => this.#group.close()
    Promise.race([left, this.#group.delay(LEAVE_TIMEOUT_MS)]).then(close, close)
  }

  #fail(error: Error): void {
    if (this.#isClosed) return
    this.close()
    this.#settings.lost(error)
  }

  /**
   * Joins the Kafka consumer group. Rejoins whenever a topic gains partitions, because Kafka assigns new partitions
   * only on a rebalance.
   */
  async #stayInGroup(): Promise<void> {
    const { groupId } = this.#settings
    const counts = (topics: readonly TopicMetadata[]): string =>
      String(topics.map(({ name, leaders }) => `${name}:${leaders.length}`).sort())
    for (let known = counts(this.#settings.topics); ;) {
      this.#group.library.clearMetadata()
      // Kafka rebalances for the join of an existing member only if it leads the group, or its metadata has changed.
      const protocols = [{ name: ROUNDROBIN_ASSIGNOR, version: 1, metadata: hash('sha256', known) }]
      await this.#group.run(`join of group ${groupId}`, () => this.#group.library.joinGroup({ protocols }), HOLD_MS_MAX)
      const joined = known
      while (known === joined) {
        await this.#fetcher.delay(METADATA_INTERVAL_MS)
        known = counts(await this.#loadTopics())
      }
    }
  }

  #loadTopics(): Promise<TopicMetadata[]> {
    const names = this.#settings.topics.map(({ name }) => name)
    return this.#fetcher.topics(names, false)
  }

  #onJoined(): void {
    if (this.#isClosed) return
    const { generationId, memberId, assignments } = this.#group.library
    const membership = { generationId, memberId: memberId ?? '', assignments: assignments ?? [] }
    this.#membership = membership
    this.#reading = this.#reading.then(() => this.#read(membership)).catch((error) => this.#fail(error))
  }

  /** Reads the Kafka partitions assigned to this consumer, until the consumer group rebalances. */
  async #read(membership: Membership): Promise<void> {
    const { assignments } = membership
    if (this.#membership !== membership || assignments.length === 0) return
    const loadOffsets = () => this.#group.library.listCommittedOffsets({ topics: assignments })
    const committed = await this.#group.run('offset fetch', loadOffsets, HOLD_MS_MAX)
    const positions = this.#settings.topics.flatMap((topic) =>
      (assignments.find((assigned) => assigned.topic === topic.name)?.partitions ?? []).map((partition): Position => {
        const offset = committed.get(topic.name)?.[partition] ?? -1n
        return { topic, partition, offset, warnedMs: Number.NEGATIVE_INFINITY }
      }),
    )
    while (positions.length > 0 && this.#membership === membership) {
      const round: Round = { membership, endMs: Number.POSITIVE_INFINITY, suspended: new Set() }
      const byLeader = this.#groupByLeader(round, positions, await this.#loadTopics())
      await Promise.all(Array.from(byLeader, ([leader, led]) => this.#readLeader(round, leader, led)))
      const remainingMs = round.endMs - this.#settings.clock.monotonic()
      if (this.#membership === membership && remainingMs > 0) await this.#fetcher.delay(remainingMs)
    }
  }

  #groupByLeader(round: Round, positions: readonly Position[], topics: readonly TopicMetadata[]) {
    const byLeader = new Map<BrokerAddress, Position[]>()
    for (const position of positions) {
      const { name, id } = position.topic
      const topic = topics.find((loaded) => loaded.name === name)
      const problem = topic?.error ?? (topic?.id === id ? null : 'the topic was deleted and created again')
      if (problem !== null && problem !== 'LEADER_NOT_AVAILABLE') throw readError(position, problem)
      const leader = topic?.leaders[position.partition]
      if (!leader) this.#suspend(round, position, 'LEADER_NOT_AVAILABLE')
      else {
        const same = [...byLeader.keys()].find(({ host, port }) => host === leader.host && port === leader.port)
        if (same) byLeader.get(same)!.push(position)
        else byLeader.set(leader, [position])
      }
    }
    return byLeader
  }

  /** Stops reading a partition until the next round. Throws if the error is not one of {@link PARTITION_ERRORS}. */
  #suspend(round: Round, position: Position, error: string): void {
    if (!PARTITION_ERRORS.includes(error)) throw readError(position, error)
    const { clock, logger } = this.#settings
    const nowMs = clock.monotonic()
    round.suspended.add(position)
    round.endMs = Math.min(round.endMs, nowMs + LEADER_LOOKUP_MS)
    if (nowMs - position.warnedMs < WARNING_INTERVAL_MS) return
    position.warnedMs = nowMs
    const fields = { topic: position.topic.name, partition: position.partition, problem: error }
    logger.warn(fields, 'Cannot read Kafka partition: retrying')
  }

  async #readLeader(round: Round, leader: BrokerAddress, led: Position[]): Promise<void> {
    const readable = (): Position[] => led.filter((position) => !round.suspended.has(position))
    do {
      const unplaced = readable().filter(({ offset }) => offset < 0n)
      if (unplaced.length > 0) await this.#seek(round, leader, unplaced)
      const positions = readable()
      if (this.#membership !== round.membership || positions.length === 0) return
      await this.#fetchAndDeliver(round, leader, positions)
      // Kafka fills a fetch response with partitions in the order requested. Rotate the order, so that one busy
      // partition cannot starve the others.
      led.push(led.shift()!)
    } while (this.#settings.clock.monotonic() < round.endMs)
  }

  /** Fetches records from one Kafka broker, delivers them and commits their offsets. */
  async #fetchAndDeliver(round: Round, leader: BrokerAddress, positions: readonly Position[]): Promise<void> {
    const startMs = this.#settings.clock.monotonic()
    const { partitions, isTruncated } = await this.#fetch(leader, positions)
    const moved = new Set<Position>()
    let entries: LogEntry[] = []
    let bytes = 0
    // Each part of a large response is committed, so that a failure does not repeat the whole response every time.
    const deliver = async (): Promise<void> => {
      if (this.#membership !== round.membership) return
      await this.#settings.deliver(entries)
      await this.#commit(round.membership, [...moved])
      moved.clear()
      entries = []
      bytes = 0
    }
    let hasAdvanced = false
    const requested = new Map(positions.map((at) => [`${at.topic.id}/${at.partition}`, at]))
    for (const fetched of partitions) {
      const position = requested.get(`${fetched.topicId}/${fetched.partition}`)
      if (position === undefined) continue
      const error = errorName(fetched.errorCode)
      if (error === 'OFFSET_OUT_OF_RANGE') this.#resetOffset(position)
      else if (error !== null) this.#suspend(round, position, error)
      else {
        for (const entry of readLog(position.topic.name, fetched, position.offset)) {
          if (entry.record || entry.unreadable) entries.push(entry)
          bytes += entry.bytes
          position.offset = entry.nextOffset
          moved.add(position)
          hasAdvanced = true
          if (entries.length >= DELIVERIES_MAX || bytes >= DELIVERY_BYTES_MAX) await deliver()
          if (this.#membership !== round.membership) return
        }
      }
    }
    if (moved.size > 0) await deliver()
    if (isTruncated && !hasAdvanced) {
      throw new BrokerError('UNAVAILABLE', "Kafka's fetch response is incomplete or exceeds the size limit")
    }
    const earlyMs = startMs + EMPTY_FETCH_MS_MIN - this.#settings.clock.monotonic()
    if (!hasAdvanced && earlyMs > 0) await this.#fetcher.delay(earlyMs)
  }

  async #fetch(leader: BrokerAddress, positions: readonly Position[]): Promise<FetchResponse> {
    const topics = positions.map(({ topic, partition, offset: fetchOffset }) => {
      const epochs = { currentLeaderEpoch: NO_EPOCH, lastFetchedEpoch: NO_EPOCH }
      return {
        topicId: topic.id,
        partitions: [{ partition, fetchOffset, partitionMaxBytes: PARTITION_BYTES_MAX, ...epochs }],
      }
    })
    // Request a full fetch by passing session id 0 and epoch -1. This consumer does not use Kafka's incremental fetch
    // sessions.
    const response = await this.#fetcher.request<FetchApi>(
      'Fetch',
      leader,
      [FETCH_WAIT_MS, 1, FETCH_BYTES_MAX, READ_COMMITTED, 0, NO_EPOCH, topics, [], ''],
      FETCH_WAIT_MS,
    )
    const error = errorName(response.errorCode)
    if (error !== null) throw new BrokerError('UNAVAILABLE', `Kafka refused a fetch: ${error}`)
    return response
  }

  #resetOffset(position: Position): void {
    const { logger, startFrom } = this.#settings
    const { topic, partition, offset } = position
    const fields = { topic: topic.name, partition, offset: String(offset), startFrom }
    logger.warn(fields, 'Kafka offset out of range: continuing at startFrom')
    position.offset = -1n
  }

  /**
   * Moves the partitions to the position set by `startFrom`, and commits it right away. Otherwise, with `latest`, a
   * restarted consumer would skip the records that arrived while it was down.
   */
  async #seek(round: Round, leader: BrokerAddress, positions: readonly Position[]): Promise<void> {
    const timestamp = START_TIMESTAMPS[this.#settings.startFrom]
    const query = [...new Set(positions.map(({ topic }) => topic.name))].map((name) => ({
      name,
      partitions: positions
        .filter(({ topic }) => topic.name === name)
        .map(({ partition }) => ({ partitionIndex: partition, currentLeaderEpoch: NO_EPOCH, timestamp })),
    }))
    const { topics } = await this.#fetcher.request<typeof listOffsetsV9>('ListOffsets', leader, [
      CONSUMER_REPLICA_ID,
      READ_COMMITTED,
      query,
    ])
    const listed = new Map(
      topics.map(({ name, partitions }) => [name, new Map(partitions.map((at) => [at.partitionIndex, at]))]),
    )
    for (const position of positions) {
      const found = listed.get(position.topic.name)?.get(position.partition)
      if (found && found.errorCode === 0 && found.offset >= 0n) position.offset = found.offset
      else this.#suspend(round, position, errorName(found?.errorCode ?? 0) ?? 'OFFSET_NOT_AVAILABLE')
    }
    const placed = positions.filter(({ offset }) => offset >= 0n)
    if (placed.length > 0) await this.#commit(round.membership, placed)
  }

  /**
   * Commits offsets to Kafka. Ends the membership if the consumer group has rebalanced. The next
   * owner of the partitions then reads the records again. The Kafka library's `commit` is not used: it would rejoin the
   * group and commit again, over the offsets that another consumer may have committed meanwhile.
   */
  async #commit(membership: Membership, positions: readonly Position[]): Promise<void> {
    const { generationId, memberId } = membership
    const { groupId } = this.#settings
    const group = this.#group.library
    const { brokers } = await this.#group.run('metadata request', () => group.metadata({ topics: [] }), HOLD_MS_MAX)
    const coordinator = brokers.get(group.coordinatorId ?? -1)
    if (!coordinator) throw new BrokerError('UNAVAILABLE', `Kafka consumer group ${groupId} has no coordinator`)
    const offsets = positions.map(({ topic, partition: partitionIndex, offset: committedOffset }) => ({
      name: topic.name,
      partitions: [{ partitionIndex, committedOffset, committedLeaderEpoch: NO_EPOCH, committedMetadata: null }],
    }))
    const { topics } = await this.#group.request<typeof offsetCommitV9>(
      'OffsetCommit',
      coordinator,
      [groupId, generationId, memberId, null, offsets],
      HOLD_MS_MAX,
    )
    const errors = topics.flatMap(({ partitions }) => partitions.flatMap(({ errorCode }) => errorName(errorCode) ?? []))
    const failure = errors.find((error) => !REBALANCE_ERRORS.includes(error))
    if (failure)
      throw new BrokerError('UNAVAILABLE', `Kafka refused the offset commit of consumer group ${groupId}: ${failure}`)
    if (errors.length > 0 && this.#membership === membership) this.#membership = null
  }
}

function readError({ topic, partition }: Position, cause: string): BrokerError {
  return new BrokerError('UNAVAILABLE', `Cannot read partition ${partition} of Kafka topic ${topic.name}: ${cause}`)
}
