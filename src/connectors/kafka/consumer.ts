/**
 * Reads Kafka topics as a member of a consumer group. For each Kafka broker that leads some of its partitions, it
 * loops: fetch records, deliver them, commit their offsets. It therefore holds only one response per broker, and never
 * commits a record that FlockMQ has not acknowledged.
 */
import {
  Base,
  type Callback,
  type Connection,
  Consumer,
  type fetchV17,
  IS_CONTROL,
  IS_TRANSACTIONAL,
  kGetConnection,
  NetworkError,
  type offsetCommitV9,
} from '@platformatic/kafka'
import type { Clock } from '../../base/clock.ts'
import { BrokerError } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import { describeError, errorName, HOLD_MS_MAX, type KafkaClient, type TopicMetadata } from './client.ts'
import type { BrokerAddress } from './definition.ts'
import type { ConsumedRecord } from './placeholders.ts'
import { acceptFramedSnappy } from './snappy.ts'

/**
 * The session timeout in the Kafka consumer group. If a FlockMQ node dies, Kafka gives its partitions to other
 * consumers after this time. It must therefore be below 15 s, the longest that a FlockMQ failover is allowed to take.
 */
const SESSION_TIMEOUT_MS = 10_000
const HEARTBEAT_INTERVAL_MS = 1000
/**
 * How many times to retry finding the coordinator of the Kafka consumer group. A new Kafka cluster elects one only on
 * first use, which takes a moment.
 */
const COORDINATOR_RETRIES = 10
const COORDINATOR_RETRY_MS = 200
const LEAVE_TIMEOUT_MS = 1000
const METADATA_INTERVAL_MS = 60_000
const FETCH_WAIT_MS = 500
/** Maximum size of Kafka's response to a fetch request. Kafka exceeds it only if a single record batch is larger. */
const FETCH_BYTES_MAX = 1 << 20
const PARTITION_BYTES_MAX = 256 << 10
/** Maximum number of records from one Kafka broker that may wait for FlockMQ's acknowledgement. */
const DELIVERIES_MAX = 1000
const READ_COMMITTED = 1
const NO_EPOCH = -1
const START_TIMESTAMPS = { earliest: -2n, latest: -1n }
/** The Kafka errors with which an offset commit fails when the consumer group has rebalanced or is rebalancing. */
const REBALANCE_ERRORS = ['REBALANCE_IN_PROGRESS', 'ILLEGAL_GENERATION', 'UNKNOWN_MEMBER_ID']

export interface ConsumerSettings {
  groupId: string
  topics: readonly TopicMetadata[]
  startFrom: 'earliest' | 'latest'
  clock: Clock
  logger: Logger
  /** Resolves once FlockMQ has acknowledged the records. */
  deliver(records: readonly ConsumedRecord[]): Promise<unknown>
  /** Called once, with the error that stopped the consumer. */
  lost(error: Error): void
}

/** An assigned partition, and the offset of its next record. */
interface Position {
  topic: TopicMetadata
  partition: number
  offset: bigint
}

/** This consumer's id and assigned partitions in a Kafka consumer group, valid until the next rebalance. */
interface Membership {
  generationId: number
  memberId: string
  assignments: { topic: string; partitions: number[] }[]
}

/** The Kafka library's consumer. It is used only to take part in the consumer group, not to fetch records. */
class GroupMember extends Consumer {
  /**
   * The Kafka library calls this without a broker when the group coordinator has left the Kafka cluster. Report an
   * error through the callback, because the library would otherwise throw from its heartbeat timer.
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
    acceptFramedSnappy()
    this.#settings = settings
    this.#fetcher = client.sibling((options) => new Base(options))
    this.#group = client.sibling((options) => {
      return new GroupMember({
        ...options,
        groupId: settings.groupId,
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
    for (let known = counts(this.#settings.topics); ; ) {
      this.#group.library.clearMetadata()
      await this.#group.run(`join of group ${groupId}`, () => this.#group.library.joinGroup({}), HOLD_MS_MAX)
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
    const topics = await this.#loadTopics()
    const loadOffsets = () => this.#group.library.listCommittedOffsets({ topics: assignments })
    const committed = await this.#group.run('offset fetch', loadOffsets, HOLD_MS_MAX)
    const byLeader = new Map<BrokerAddress, Position[]>()
    for (const topic of topics) {
      for (const partition of assignments.find((assigned) => assigned.topic === topic.name)?.partitions ?? []) {
        const leader = topic.leaders[partition]
        if (!leader) throw readError(topic.name, partition, topic.error ?? 'LEADER_NOT_AVAILABLE')
        const offset = committed.get(topic.name)?.[partition] ?? -1n
        byLeader.set(leader, [...(byLeader.get(leader) ?? []), { topic, partition, offset }])
      }
    }
    await Promise.all(Array.from(byLeader, ([leader, positions]) => this.#readLeader(membership, leader, positions)))
  }

  async #readLeader(membership: Membership, leader: BrokerAddress, positions: Position[]): Promise<void> {
    // A Kafka partition without a committed offset starts at the position set by `startFrom`. Commit that offset right
    // away. Otherwise, with `startFrom: latest`, a restarted consumer would skip the records that arrived while it was
    // down.
    let moved = positions.filter(({ offset }) => offset < 0n)
    for (const position of moved) await this.#seek(position, this.#settings.startFrom)
    for (;;) {
      if (moved.length > 0 && !(await this.#commit(membership, moved))) return
      if (this.#membership !== membership) return
      moved = await this.#fetchAndDeliver(membership, leader, positions)
      // Kafka fills a fetch response with partitions in the order requested. Rotate the order, so that one busy
      // partition cannot starve the others.
      positions.push(positions.shift()!)
    }
  }

  /** Fetches records from one Kafka broker and delivers them. Returns the partitions whose offset has advanced. */
  async #fetchAndDeliver(membership: Membership, leader: BrokerAddress, positions: Position[]): Promise<Position[]> {
    const topics = positions.map(({ topic, partition, offset: fetchOffset }) => {
      const epochs = { currentLeaderEpoch: NO_EPOCH, lastFetchedEpoch: NO_EPOCH }
      return {
        topicId: topic.id,
        partitions: [{ partition, fetchOffset, partitionMaxBytes: PARTITION_BYTES_MAX, ...epochs }],
      }
    })
    // Request a full fetch by passing session id 0 and epoch -1. This consumer does not use Kafka's incremental fetch
    // sessions.
    const { errorCode, responses } = await this.#fetcher.request<typeof fetchV17>(
      'Fetch',
      leader,
      [FETCH_WAIT_MS, 1, FETCH_BYTES_MAX, READ_COMMITTED, 0, NO_EPOCH, topics, [], ''],
      FETCH_WAIT_MS,
    )
    if (errorCode !== 0) throw new BrokerError('UNAVAILABLE', `Kafka refused a fetch: ${errorName(errorCode)}`)
    if (this.#membership !== membership) return []

    const moved: Position[] = []
    const records: ConsumedRecord[] = []
    for (const { topicId, partitions } of responses) {
      for (const response of partitions) {
        const position = positions.find((at) => at.topic.id === topicId && at.partition === response.partitionIndex)
        if (position === undefined) continue
        const { topic, partition, offset } = position
        const error = errorName(response.errorCode)
        if (error === 'OFFSET_OUT_OF_RANGE') {
          await this.#seek(position, 'earliest')
          const fields = { topic: topic.name, partition, offset: String(offset), earliest: String(position.offset) }
          this.#settings.logger.warn(fields, 'Kafka offset out of range: reading from the earliest record')
        } else if (error !== null) throw readError(topic.name, partition, error)
        else position.offset = collectRecords(topic.name, response, offset, records)
        if (position.offset !== offset) moved.push(position)
      }
    }
    for (let at = 0; at < records.length; at += DELIVERIES_MAX) {
      if (this.#membership !== membership) return []
      await this.#settings.deliver(records.slice(at, at + DELIVERIES_MAX))
    }
    return moved
  }

  async #seek(position: Position, to: 'earliest' | 'latest'): Promise<void> {
    const { name } = position.topic
    const query = { topics: [name], partitions: { [name]: [position.partition] }, timestamp: START_TIMESTAMPS[to] }
    const offsets = await this.#group.run('offset lookup', () => this.#group.library.listOffsets(query), HOLD_MS_MAX)
    const offset = offsets.get(name)?.[position.partition]
    if (offset === undefined) throw readError(name, position.partition, 'Kafka returned no offset for it')
    position.offset = offset
  }

  /**
   * Commits offsets to Kafka. Returns false if the consumer group has rebalanced (its generation has ended). The next
   * owner of the partitions then reads the records again. The Kafka library's `commit` is not used: it would rejoin the
   * group and overwrite the offsets of partitions that this consumer no longer owns.
   */
  async #commit({ generationId, memberId }: Membership, positions: readonly Position[]): Promise<boolean> {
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
    return errors.length === 0
  }
}

/**
 * Appends a partition's records from `offset` on, without transaction markers and the records of aborted transactions.
 * Returns the next offset to fetch.
 */
function collectRecords(
  topic: string,
  { partitionIndex: partition, records: batches = [], abortedTransactions }: fetchV17.FetchResponsePartition,
  offset: bigint,
  records: ConsumedRecord[],
): bigint {
  const aborted = abortedTransactions.toSorted((a, b) => Number(a.firstOffset - b.firstOffset))
  /**
   * The Kafka producers whose current transaction was aborted, so that its records must be skipped. A producer is
   * removed at its next control batch, which ends the transaction.
   */
  const aborting = new Set<bigint>()
  let next = offset
  for (const batch of batches) {
    const lastOffset = batch.firstOffset + BigInt(batch.lastOffsetDelta)
    if (lastOffset >= next) next = lastOffset + 1n
    while (aborted.length > 0 && aborted[0]!.firstOffset <= lastOffset) aborting.add(aborted.shift()!.producerId)
    if (batch.attributes & IS_CONTROL) aborting.delete(batch.producerId)
    else if (!(batch.attributes & IS_TRANSACTIONAL && aborting.has(batch.producerId))) {
      // Skip records before the requested offset. Kafka returns whole batches, so the first batch may contain some.
      const firstDelta = Number(offset - batch.firstOffset)
      for (const { offsetDelta, key, value, headers } of batch.records) {
        if (offsetDelta >= firstDelta) records.push({ topic, partition, key, value, headers })
      }
    }
  }
  return next
}

function readError(topic: string, partition: number, cause: string): BrokerError {
  return new BrokerError('UNAVAILABLE', `Cannot read partition ${partition} of Kafka topic ${topic}: ${cause}`)
}
