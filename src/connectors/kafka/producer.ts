/**
 * Writes records to Kafka with acknowledgements from all in-sync replicas. A Kafka partition has one batch in flight at
 * most, which keeps its records in order.
 */
import type { MessageRecord, produceV9 } from '@platformatic/kafka'
import type { Clock } from '../../base/clock.ts'
import { BrokerError } from '../../base/errors.ts'
import { errorName, type KafkaClient, type TopicMetadata } from './client.ts'
import { type BrokerAddress, isKafkaTopicName, type KafkaDefinition, TOPIC_NAME_RULE } from './definition.ts'
import type { OutboundRecord } from './mapping.ts'
import { partitionOf } from './partitioner.ts'

const ACKS_ALL = -1
/** Maximum size of a partition's batch. It is below the default of Kafka's `message.max.bytes`. */
const BATCH_BYTES_MAX = 900_000
/** Once a Kafka produce request has this many bytes, no further record batch is added to it. */
const REQUEST_BYTES_MAX = 4 << 20
/** An upper bound on the encoding overhead in bytes (length and offset fields) of one Kafka record or record header. */
const FRAMING_BYTES = 24
const METADATA_AGE_MS_MAX = 60_000
const CACHED_TOPICS_MAX = 4096
const CREATION_POLL_MS = 100
const SHOWN_NAME_LENGTH_MAX = 260

/** Kafka errors that mean that a batch was too large. A smaller batch may succeed. */
const SIZE_ERRORS = ['MESSAGE_TOO_LARGE', 'RECORD_LIST_TOO_LARGE']
/** Kafka errors for a missing or forbidden topic. Only an administrator can resolve them. */
const ACCESS_ERRORS = ['UNKNOWN_TOPIC_OR_PARTITION', 'TOPIC_AUTHORIZATION_FAILED']
/** Errors that a Kafka broker returns for writes to a partition that it is still creating. */
const CREATION_ERRORS = ['NOT_LEADER_OR_FOLLOWER', 'UNKNOWN_TOPIC_OR_PARTITION']

/** The cause for each record that Kafka will never accept. */
export type Rejections = Map<OutboundRecord, string>

/** Kafka's explanation of an error. */
type Detail = string | null | undefined

interface Topic {
  metadata: TopicMetadata
  loadedMs: number
  /**
   * Kafka may briefly refuse writes to a topic that it has just created. So {@link CREATION_ERRORS} are retried until
   * this time. It is 0 if the topic already existed when this producer looked it up.
   */
  creatingUntilMs: number
  /**
   * Maximum size of a batch for this Kafka topic. It is halved whenever Kafka rejects a batch as too large, until it
   * fits the topic's limit.
   */
  batchBytesMax: number
}

/** The records that wait for one Kafka partition. The first `inFlight` of them are in the current request. */
interface PartitionWrite {
  topic: Topic
  partition: number
  leader: BrokerAddress
  records: OutboundRecord[]
  inFlight: number
  inFlightBytes: number
}

export class KafkaProducer {
  readonly #client: KafkaClient
  readonly #definition: KafkaDefinition
  readonly #clock: Clock
  readonly #topics = new Map<string, Topic>()

  constructor(client: KafkaClient, definition: KafkaDefinition, clock: Clock) {
    this.#client = client
    this.#definition = definition
    this.#clock = clock
  }

  /** Resolves once every record is acknowledged or rejected. Throws after a temporary failure. One call at a time. */
  async produce(records: readonly OutboundRecord[]): Promise<Rejections> {
    const rejections: Rejections = new Map()
    const byTopic = new Map<string, OutboundRecord[]>()
    const { recordBytesMax } = this.#definition
    for (const record of records) {
      const bytes = sizeOf(record)
      if (bytes > recordBytesMax) {
        rejections.set(record, `The Kafka record has ${bytes} bytes, which exceeds recordBytesMax (${recordBytesMax})`)
      } else if (byTopic.has(record.topic) || isKafkaTopicName(record.topic)) append(byTopic, record.topic, record)
      else {
        const name = JSON.stringify(record.topic.slice(0, SHOWN_NAME_LENGTH_MAX))
        rejections.set(record, `Invalid Kafka topic ${name}: a name is ${TOPIC_NAME_RULE}`)
      }
    }
    await this.#loadTopics([...byTopic.keys()])

    const byLeader = new Map<string, PartitionWrite[]>()
    for (const [name, ofTopic] of byTopic) {
      const topic = this.#topics.get(name)
      if (topic === undefined || topic.metadata.error !== null) {
        rejectOrThrow(ofTopic, topic?.metadata.error ?? 'no metadata', null, rejections)
        continue
      }
      for (const write of splitByPartition(topic, ofTopic)) {
        append(byLeader, `${write.leader.host}:${write.leader.port}`, write)
      }
    }
    await Promise.all(Array.from(byLeader.values(), (writes) => this.#writeToLeader(writes, rejections)))
    return rejections
  }

  /** Refreshes the metadata that is missing or old, and waits for the topics that Kafka is creating. */
  async #loadTopics(names: readonly string[]): Promise<void> {
    const { createTopics, timeoutMs } = this.#definition
    const loadedMs = this.#clock.monotonic()
    if (this.#topics.size > CACHED_TOPICS_MAX) this.#topics.clear()
    let wanted = names.filter((name) => {
      const topic = this.#topics.get(name)
      return !topic || topic.metadata.error !== null || loadedMs - topic.loadedMs > METADATA_AGE_MS_MAX
    })
    // Kafka reports a topic as unknown while it is creating it. Wait for the creation only if the topic is not cached
    // yet, so that a missing topic does not delay every batch.
    const mayBeCreated = new Set(createTopics ? wanted.filter((name) => !this.#topics.has(name)) : [])
    let creatingUntilMs = 0
    while (wanted.length > 0) {
      const topics = await this.#client.topics(wanted, createTopics)
      for (const metadata of topics) {
        this.#topics.set(metadata.name, { metadata, loadedMs, creatingUntilMs, batchBytesMax: BATCH_BYTES_MAX })
      }
      if (this.#clock.monotonic() - loadedMs > timeoutMs / 3) return
      wanted = topics.filter((topic) => mayBeCreated.has(topic.name) && mayAppear(topic)).map(({ name }) => name)
      creatingUntilMs = loadedMs + timeoutMs / 3
      if (wanted.length > 0) await this.#client.delay(CREATION_POLL_MS)
    }
  }

  async #writeToLeader(all: readonly PartitionWrite[], rejections: Rejections): Promise<void> {
    const { compression, timeoutMs } = this.#definition
    for (let writes = all; writes.length > 0; writes = writes.filter(({ records }) => records.length > 0)) {
      const sent = new Map<string, PartitionWrite>()
      const request: MessageRecord[] = []
      let requestBytes = 0
      for (const write of writes) {
        if (requestBytes >= REQUEST_BYTES_MAX) break
        addBatch(write, request)
        requestBytes += write.inFlightBytes
        sent.set(`${write.topic.metadata.name}:${write.partition}`, write)
      }
      const { responses } = await this.#client.request<typeof produceV9>('Produce', writes[0]!.leader, [
        ACKS_ALL,
        timeoutMs,
        request,
        { compression },
      ])
      const nowMs = this.#clock.monotonic()
      let isCreating = false
      for (const { name, partitionResponses } of responses) {
        for (const response of partitionResponses) {
          const write = sent.get(`${name}:${response.index}`)
          if (write === undefined) continue
          const error = errorName(response.errorCode)
          if (nowMs < write.topic.creatingUntilMs && error !== null && CREATION_ERRORS.includes(error))
            isCreating = true
          else settleBatch(write, response, rejections)
          sent.delete(`${name}:${response.index}`)
        }
      }
      if (sent.size > 0)
        throw new BrokerError(
          'UNAVAILABLE',
          "Kafka's produce response has no result for one of the partitions written to",
        )
      if (isCreating) await this.#client.delay(CREATION_POLL_MS)
    }
  }
}

/** True if the topic's metadata has one of the errors that Kafka reports while it is still creating a topic. */
export function mayAppear({ error }: TopicMetadata): boolean {
  return error === 'UNKNOWN_TOPIC_OR_PARTITION' || error === 'LEADER_NOT_AVAILABLE'
}

function splitByPartition(topic: Topic, records: readonly OutboundRecord[]): PartitionWrite[] {
  const { name, leaders } = topic.metadata
  const byPartition = new Map<number, OutboundRecord[]>()
  for (const record of records) append(byPartition, partitionOf(record.partitionKey, leaders.length), record)
  return Array.from(byPartition, ([partition, records]) => {
    const leader = leaders[partition]
    if (!leader) throw new BrokerError('UNAVAILABLE', `Partition ${partition} of Kafka topic ${name} has no leader`)
    return { topic, partition, leader, records, inFlight: 0, inFlightBytes: 0 }
  })
}

/** Adds the partition's next batch to the request. A batch has at least one record. */
function addBatch(write: PartitionWrite, request: MessageRecord[]): void {
  write.inFlight = 0
  write.inFlightBytes = 0
  for (const record of write.records) {
    const bytes = sizeOf(record)
    if (write.inFlight > 0 && write.inFlightBytes + bytes > write.topic.batchBytesMax) return
    write.inFlight++
    write.inFlightBytes += bytes
    const { topic, key, value, headers, timeMs } = record
    const timestamp = BigInt(Math.floor(timeMs))
    request.push({ topic, partition: write.partition, key, value, headers, timestamp } as MessageRecord)
  }
}

/** Removes the records that Kafka has accepted or rejected. Kafka stores all of a batch or none of it. */
function settleBatch(
  write: PartitionWrite,
  response: produceV9.ProduceResponsePartition,
  rejections: Rejections,
): void {
  const { topic, records, inFlight, inFlightBytes } = write
  const error = errorName(response.errorCode)
  const invalid = response.recordErrors.filter(({ batchIndex }) => batchIndex >= 0 && batchIndex < inFlight)
  if (error === null) records.splice(0, inFlight)
  else if (invalid.length > 0) {
    for (const { batchIndex, batchIndexErrorMessage } of invalid) {
      rejections.set(records[batchIndex]!, describe(topic.metadata.name, error, batchIndexErrorMessage))
    }
    write.records = records.filter((record) => !rejections.has(record))
  } else if (SIZE_ERRORS.includes(error) && inFlight > 1) {
    topic.batchBytesMax = Math.min(topic.batchBytesMax, inFlightBytes / 2)
  } else {
    const detail = SIZE_ERRORS.includes(error) ? `the record has about ${inFlightBytes} bytes` : response.errorMessage
    rejectOrThrow(records.splice(0, inFlight), error, detail, rejections)
  }
}

/**
 * Handles a Kafka error. A permanent error marks the records as rejected. A temporary error is thrown, so that the
 * records are retried.
 *
 * A missing or forbidden Kafka topic is normally a temporary error. It is permanent if MQTT clients can choose the
 * Kafka topic, because one client could otherwise block the connector with endless retries.
 */
function rejectOrThrow(records: OutboundRecord[], error: string, detail: Detail, rejections: Rejections): void {
  const isPermanent = SIZE_ERRORS.includes(error) || error === 'INVALID_TOPIC_EXCEPTION' || error === 'INVALID_RECORD'
  for (const record of records) {
    const cause = describe(record.topic, error, detail)
    if (isPermanent || (record.isTopicDerived && ACCESS_ERRORS.includes(error))) rejections.set(record, cause)
    else throw new BrokerError('UNAVAILABLE', cause)
  }
}

function describe(topic: string, error: string, detail: Detail): string {
  return `Kafka refused a write to topic ${topic}: ${error}${detail ? ` (${detail})` : ''}`
}

function sizeOf({ key, value, headers }: OutboundRecord): number {
  let bytes = FRAMING_BYTES + (key?.length ?? 0) + value.length
  if (headers) for (const [name, text] of headers) bytes += FRAMING_BYTES + name.length + text.length
  return bytes
}

function append<Key, Value>(groups: Map<Key, Value[]>, key: Key, value: Value): void {
  const group = groups.get(key)
  if (group) group.push(value)
  else groups.set(key, [value])
}
