/**
 * Writes records to Kafka with acknowledgements from all in-sync replicas. A Kafka partition has one batch in flight at
 * most, which keeps its records in order. Each record gets its own outcome, so a failing partition affects no other.
 */
import type { MessageRecord } from '@platformatic/kafka'
import type { produceV9 } from '@platformatic/kafka/apis'
import { BrokerError } from '../../base/errors.ts'
import { backoffMs } from '../../base/scheduling/backoff.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { OpenContext } from '../contract.ts'
import { errorName, type KafkaClient, STALE_METADATA_ERRORS } from './client.ts'
import { type BrokerAddress, isKafkaTopicName, type KafkaDefinition, TOPIC_NAME_RULE } from './definition.ts'
import type { OutboundRecord } from './mapping.ts'
import { partitionOf } from './partitioner.ts'
import { mayAppear, type Topic, TopicCache, UNKNOWN_TOPIC } from './topics.ts'

const ACKS_ALL = -1
/** Maximum size of a partition's batch. It is below the default of Kafka's `message.max.bytes`. */
const BATCH_BYTES_MAX = 900_000
/** Once a Kafka produce request has this many bytes, no further record batch is added to it. */
const REQUEST_BYTES_MAX = 4 << 20
/** An upper bound on the encoding overhead in bytes (length and offset fields) of one Kafka record or record header. */
const FRAMING_BYTES = 24
/** The delay before metadata is loaded again. It doubles with each round. */
const POLL_MS_MIN = 50
const POLL_MS_MAX = 1000
const SHOWN_NAME_LENGTH_MAX = 260

/** Kafka refuses writes to these. While one does not exist, its metadata can have an error that looks temporary. */
const INTERNAL_TOPICS = ['__consumer_offsets', '__transaction_state', '__share_group_state', '__cluster_metadata']
/** Kafka errors that mean that a batch was too large. A smaller batch may succeed. */
const SIZE_ERRORS = ['MESSAGE_TOO_LARGE', 'RECORD_LIST_TOO_LARGE']
/** Kafka errors that one record can cause for its whole batch. */
const RECORD_ERRORS = ['INVALID_RECORD', 'INVALID_TIMESTAMP', 'CORRUPT_MESSAGE']
/** Kafka errors for a missing or forbidden topic. Only an administrator can resolve them. */
const ACCESS_ERRORS = [UNKNOWN_TOPIC, 'TOPIC_AUTHORIZATION_FAILED', 'POLICY_VIOLATION']

/** Kafka's explanation of an error. */
type Detail = string | null | undefined

/** The records that wait for one Kafka partition. The first `inFlight` of them are in the current request. */
interface PartitionWrite {
  topic: Topic
  partition: number
  leader: BrokerAddress
  records: OutboundRecord[]
  inFlight: number
  inFlightBytes: number
  /** Maximum records in a batch. It is halved to find an invalid record that Kafka has not identified. */
  recordsMax: number
}

/** The state of one call of `produce`. */
interface Call {
  /** After this time, the call ends as soon as it can, so that the caller's timeout does not discard its progress. */
  deadlineMs: number
  /** The first temporary failure. */
  failure: Error | null
  /** The records to write again with fresh metadata, and Kafka's latest error for them. */
  stale: OutboundRecord[][]
  staleCause: string
}

type ProducerContext = Pick<OpenContext<KafkaDefinition>, 'connector' | 'clock' | 'warn'>

export class KafkaProducer {
  readonly #client: KafkaClient
  readonly #definition: KafkaDefinition
  readonly #clock: Clock
  readonly #warn: ProducerContext['warn']
  readonly #waitMs: number
  readonly #topics: TopicCache
  /**
   * Maximum size of a batch, for the topics to which Kafka has refused one as too large. It is halved until it fits the
   * topic's limit, and starts again when the topic's metadata is replaced.
   */
  readonly #batchBytesMax = new WeakMap<Topic, number>()

  constructor(client: KafkaClient, { connector: { definition }, clock, warn }: ProducerContext) {
    this.#warn = warn
    this.#client = client
    this.#definition = definition
    this.#clock = clock
    this.#waitMs = definition.timeoutMs / 3
    this.#topics = new TopicCache(client, definition, clock, this.#waitMs)
  }

  /**
   * Writes the records that have no `outcome` yet, and sets it. Some are left without one if time runs out, or after a
   * temporary failure, which is then returned. One call at a time.
   */
  async produce(records: readonly OutboundRecord[]): Promise<Error | null> {
    const deadlineMs = this.#clock.monotonic() + this.#waitMs
    const call: Call = { deadlineMs, failure: null, stale: [], staleCause: '' }
    let pending = records
    try {
      for (let round = 1; ; round++) {
        if (!(await this.#awaitQuota(call))) return call.failure
        const nowMs = this.#clock.monotonic()
        await this.#write(pending, call, nowMs)
        if (call.stale.length === 0) return call.failure
        if (nowMs >= deadlineMs) return call.failure ?? new BrokerError('UNAVAILABLE', call.staleCause)
        pending = call.stale.splice(0).flat()
        await this.#client.delay(Math.min(backoffMs(round, POLL_MS_MIN, POLL_MS_MAX), this.#waitMs / 4))
      }
    } catch (error) {
      return error as Error
    }
  }

  /** Waits while Kafka throttles this client, at most until the call's deadline. Returns false if that was not enough. */
  async #awaitQuota({ deadlineMs }: Call, broker?: BrokerAddress): Promise<boolean> {
    const throttledMs = this.#client.throttledMs(broker)
    if (throttledMs === 0) return true
    const leftMs = Math.max(0, deadlineMs - this.#clock.monotonic())
    if (throttledMs > this.#waitMs) {
      const problem = `Kafka accepts no write for ${Math.ceil(throttledMs / 1000)} s, because the connector has exceeded a quota, such as producer_byte_rate`
      this.#warn('Kafka throttles the connector', problem)
    }
    await this.#client.delay(Math.min(throttledMs, leftMs))
    return throttledMs <= leftMs
  }

  async #write(records: readonly OutboundRecord[], call: Call, nowMs: number): Promise<void> {
    const byTopic = this.#validByTopic(records)
    const topics = await this.#topics.load([...byTopic.keys()], nowMs)
    const byLeader = new Map<string, PartitionWrite[]>()
    for (const [name, ofTopic] of byTopic) {
      const topic = topics.get(name)
      if (topic === undefined) refuse(ofTopic, 'no metadata', null, call)
      else if (topic.metadata.error === null) {
        for (const write of splitByPartition(topic, ofTopic, call)) {
          append(byLeader, `${write.leader.host}:${write.leader.port}`, write)
        }
      } else if (mayAppear(topic.metadata) && nowMs < topic.awaitedUntilMs) {
        retryWithFreshMetadata(topic, ofTopic, topic.metadata.error, call)
      } else refuse(ofTopic, topic.metadata.error, null, call)
    }
    const writeAll = (writes: PartitionWrite[]): Promise<void> =>
      this.#writeToLeader(writes, call).catch((error) => {
        call.failure ??= error
        for (const { topic } of writes) topic.isStale = true
      })
    await Promise.all(Array.from(byLeader.values(), writeAll))
  }

  /** Groups the records that have no outcome by topic, and rejects those that Kafka need not be offered. */
  #validByTopic(records: readonly OutboundRecord[]): Map<string, OutboundRecord[]> {
    const { recordBytesMax } = this.#definition
    const byTopic = new Map<string, OutboundRecord[]>()
    for (const record of records) {
      if (record.outcome !== undefined) continue
      const bytes = sizeOf(record)
      const problem =
        bytes > recordBytesMax
          ? `The Kafka record has ${bytes} bytes, which exceeds recordBytesMax (${recordBytesMax})`
          : byTopic.has(record.topic)
            ? null
            : topicProblem(record.topic)
      if (problem === null) append(byTopic, record.topic, record)
      else record.outcome = { rejected: problem }
    }
    return byTopic
  }

  async #writeToLeader(all: readonly PartitionWrite[], call: Call): Promise<void> {
    const { compression, timeoutMs } = this.#definition
    let hasProgressed = false
    for (let writes = all; writes.length > 0; writes = writes.filter(({ records }) => records.length > 0)) {
      if (hasProgressed && this.#clock.monotonic() > call.deadlineMs) return
      if (!(await this.#awaitQuota(call, writes[0]!.leader))) return
      const sent = new Map<string, PartitionWrite>()
      const request: MessageRecord[] = []
      let requestBytes = 0
      for (const write of writes) {
        if (requestBytes >= REQUEST_BYTES_MAX) break
        addBatch(write, this.#batchBytesMax.get(write.topic) ?? BATCH_BYTES_MAX, request)
        requestBytes += write.inFlightBytes
        sent.set(`${write.topic.metadata.name}:${write.partition}`, write)
      }
      // Kafka responds only when every partition of the request is replicated, or after this time. It is well below
      // the connector's timeout, so that a stalled partition cannot hide the acknowledgements of the others.
      const replicationMs = Math.floor(timeoutMs / 2)
      const { responses } = await this.#client.request<typeof produceV9>('Produce', writes[0]!.leader, [
        ACKS_ALL,
        replicationMs,
        request,
        { compression },
      ])
      for (const { name, partitionResponses } of responses) {
        for (const response of partitionResponses) {
          const write = sent.get(`${name}:${response.index}`)
          if (write === undefined) continue
          const first = write.records[0]!
          this.#settleBatch(write, response, call)
          hasProgressed ||= first.outcome !== undefined
          sent.delete(`${name}:${response.index}`)
        }
      }
      if (sent.size > 0)
        throw new BrokerError(
          'UNAVAILABLE',
          "Kafka's produce response has no result for one of the partitions written to",
        )
    }
  }

  /**
   * Removes the records that Kafka has accepted or rejected. Kafka stores all of a batch or none of it. After a
   * temporary error, removes all records of the partition, so that no later one overtakes the batch.
   */
  #settleBatch(write: PartitionWrite, response: produceV9.ProduceResponsePartition, call: Call): void {
    const { topic, records, inFlight, inFlightBytes } = write
    const error = errorName(response.errorCode)
    const invalid = response.recordErrors.filter(({ batchIndex }) => batchIndex >= 0 && batchIndex < inFlight)
    if (error === null) {
      for (const record of records.splice(0, inFlight)) record.outcome = null
    } else if (invalid.length > 0) {
      for (const { batchIndex, batchIndexErrorMessage: detail } of invalid) reject(records[batchIndex]!, error, detail)
      write.records = records.filter(({ outcome }) => outcome === undefined)
    } else if (SIZE_ERRORS.includes(error)) {
      if (inFlight > 1) this.#batchBytesMax.set(topic, inFlightBytes / 2)
      else reject(records.shift()!, `${error} (the record has about ${inFlightBytes} bytes)`, null)
    } else if (RECORD_ERRORS.includes(error)) {
      // A record is rejected only on its second refusal, because the network can also corrupt a batch.
      const isIsolated = write.recordsMax === 1
      write.recordsMax = isIsolated ? Number.POSITIVE_INFINITY : Math.ceil(inFlight / 2)
      if (isIsolated) reject(records.shift()!, error, response.errorMessage)
    } else if (STALE_METADATA_ERRORS.includes(error)) retryWithFreshMetadata(topic, records.splice(0), error, call)
    else refuse(records.splice(0), error, response.errorMessage, call)
  }
}

/** Returns an upper bound on the bytes that the record takes in a batch. */
export function sizeOf({ key, value, headers }: OutboundRecord): number {
  let bytes = FRAMING_BYTES + (key?.length ?? 0) + value.length
  if (headers) for (const [name, text] of headers) bytes += FRAMING_BYTES + name.length + text.length
  return bytes
}

function topicProblem(name: string): string | null {
  if (INTERNAL_TOPICS.includes(name)) return `Invalid Kafka topic "${name}": it is internal to Kafka`
  if (isKafkaTopicName(name)) return null
  return `Invalid Kafka topic ${JSON.stringify(name.slice(0, SHOWN_NAME_LENGTH_MAX))}: a name is ${TOPIC_NAME_RULE}`
}

function splitByPartition(topic: Topic, records: readonly OutboundRecord[], call: Call): PartitionWrite[] {
  const { name, leaders } = topic.metadata
  const byPartition = new Map<number, OutboundRecord[]>()
  for (const record of records) append(byPartition, partitionOf(record.partitionKey, leaders.length), record)
  return [...byPartition].flatMap(([partition, records]) => {
    const leader = leaders[partition]
    const recordsMax = Number.POSITIVE_INFINITY
    if (leader) return { topic, partition, leader, records, inFlight: 0, inFlightBytes: 0, recordsMax }
    topic.isStale = true
    call.failure ??= new BrokerError('UNAVAILABLE', `Partition ${partition} of Kafka topic ${name} has no leader`)
    return []
  })
}

/** Adds the partition's next batch to the request. A batch has at least one record. */
function addBatch(write: PartitionWrite, bytesMax: number, request: MessageRecord[]): void {
  write.inFlight = 0
  write.inFlightBytes = 0
  for (const record of write.records) {
    const bytes = sizeOf(record)
    if (write.inFlight === write.recordsMax || (write.inFlight > 0 && write.inFlightBytes + bytes > bytesMax)) return
    write.inFlight++
    write.inFlightBytes += bytes
    const { topic, key, value, headers, timeMs } = record
    const timestamp = BigInt(Math.floor(timeMs))
    request.push({ topic, partition: write.partition, key, value, headers, timestamp } as MessageRecord)
  }
}

function retryWithFreshMetadata(topic: Topic, records: OutboundRecord[], error: string, call: Call): void {
  topic.isStale = true
  call.stale.push(records)
  call.staleCause = describe(topic.metadata.name, error)
}

/**
 * Handles a Kafka error that applies to a whole topic or partition. A permanent error rejects the records. A temporary
 * one leaves them without an outcome.
 *
 * A missing or forbidden Kafka topic is normally a temporary error. It is permanent if MQTT clients can choose the
 * Kafka topic, because one client could otherwise block the connector with endless retries.
 */
function refuse(records: readonly OutboundRecord[], error: string, detail: Detail, call: Call): void {
  for (const record of records) {
    const isPermanent = error === 'INVALID_TOPIC_EXCEPTION' || (record.isTopicDerived && ACCESS_ERRORS.includes(error))
    if (isPermanent) reject(record, error, detail)
    else call.failure ??= new BrokerError('UNAVAILABLE', describe(record.topic, error))
  }
}

function reject(record: OutboundRecord, error: string, detail: Detail): void {
  record.outcome = { rejected: describe(record.topic, error), isRefusal: true, ...(detail && { detail }) }
}

/** Leaves out Kafka's own message, because a server that validates records may quote them in it. */
function describe(topic: string, error: string): string {
  return `Kafka refused a write to topic ${topic}: ${error}`
}

function append<Key, Value>(groups: Map<Key, Value[]>, key: Key, value: Value): void {
  const group = groups.get(key)
  if (group) group.push(value)
  else groups.set(key, [value])
}
