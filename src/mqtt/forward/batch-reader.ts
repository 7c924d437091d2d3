/**
 * Parses a batch of messages that another node has forwarded, in the format described in batch-writer.ts. Never throws,
 * whatever the input.
 *
 * Hot path: it exposes offsets into the batch and allocates only for a numbered message (bench/micro/deliver.ts).
 */

import { NO_EXPIRY, type QoS } from '../../domain/message.ts'
import type { Identity } from '../../inbox/index.ts'
import type { ProtocolVersion } from '../codec/index.ts'
import { FLAG, FORMAT, HEADER_BYTES, KIND, RECORD, type TopicNames } from './batch-writer.ts'

/** The result of {@link BatchReader.next}: a record type, the end of the batch, or malformed input. */
export type Found = 'topic' | 'message' | 'packets' | 'end' | 'bad'

const NOTHING = Buffer.alloc(0)
const VERSIONS: readonly number[] = [3, 4, 5]

export class BatchReader {
  batch: Buffer = NOTHING
  /** The incarnation number of the node that forwarded this batch. It increases with every start of that node. */
  incarnation = 0
  /**
   * The start and end offsets of the current record's content in a batch of messages forwarded by another node. The
   * content is a topic description, a message payload or raw packets.
   */
  start = 0
  end = 0
  /**
   * A batch of forwarded messages lists each topic once. This is the index of the current record's topic in that list.
   */
  topic = 0
  timestamp = 0
  /**
   * True if the current message in the batch carries its publisher's client id. The id is then between the offsets
   * `publisherStart` and `publisherEnd`. If false, the message has the same publisher as the previous one.
   */
  newPublisher = false
  publisherStart = 0
  publisherEnd = 0
  // The following fields describe the current record of a forwarded batch if it holds a single message.
  qos: QoS = 0
  retain = false
  force = false
  identity: Identity | null = null
  /** True if the sender only wants to know whether the message with this identity has been delivered. */
  isQuery = false
  expirySeconds = NO_EXPIRY
  withdrawEarlyMs = 0
  propertiesStart = 0
  propertiesEnd = 0
  // The following fields describe the current record of a forwarded batch if it holds consecutive raw QoS 0 PUBLISH
  // packets.
  version: ProtocolVersion = 4
  count = 0
  #at = 0
  #bad = false
  #topics = 0

  /** Starts reading a batch of forwarded messages. Returns false if its header is invalid or has an unknown format. */
  begin(batch: Buffer): boolean {
    this.batch = batch
    this.#topics = 0
    this.#bad = false
    this.#at = HEADER_BYTES
    this.publisherStart = this.publisherEnd = 0
    if (batch.length < HEADER_BYTES || batch[0] !== FORMAT) return false
    this.incarnation = batch.readDoubleBE(2)
    return Number.isSafeInteger(this.incarnation)
  }

  next(): Found {
    if (this.#at === this.batch.length) return 'end'
    let record = this.batch[this.#at++]
    this.identity = null
    if (record === RECORD.identity) {
      this.#identity()
      record = this.#uint8()
      if (record !== RECORD.message) return 'bad'
    }
    if (record === RECORD.topic) {
      this.#sized()
      this.#topics++
      return this.#bad ? 'bad' : 'topic'
    }
    if (record !== RECORD.message && record !== RECORD.packets) return 'bad'
    const flags = this.#uint8()
    this.#head(flags)
    if (record === RECORD.message) this.#message(flags)
    else this.#packets()
    if (this.#bad) return 'bad'
    return record === RECORD.message ? 'message' : 'packets'
  }

  #identity(): void {
    this.isQuery = this.#uint8() !== 0
    const [number, floor] = [this.#float64(), this.#float64()]
    this.#sized()
    if (!Number.isSafeInteger(number) || !Number.isSafeInteger(floor)) this.#bad = true
    if (!this.#bad) this.identity = { publisher: this.batch.toString('utf8', this.start, this.end), number, floor }
  }

  #head(flags: number): void {
    this.topic = this.#uint16()
    if (this.topic >= this.#topics) this.#bad = true
    this.timestamp = this.#float64()
    if (!(this.timestamp >= 0)) this.#bad = true
    this.newPublisher = (flags & FLAG.publisher) !== 0
    if (!this.newPublisher) return
    const length = this.#uint16()
    this.publisherStart = this.#at
    if (this.#take(length)) this.publisherEnd = this.#at
  }

  #message(flags: number): void {
    const qos = flags & FLAG.qos
    if (qos === 3) this.#bad = true
    this.qos = qos as QoS
    this.retain = (flags & FLAG.retain) !== 0
    this.force = (flags & FLAG.force) !== 0
    this.expirySeconds = (flags & FLAG.expiry) === 0 ? NO_EXPIRY : this.#uint32()
    this.withdrawEarlyMs = (flags & FLAG.withdraw) === 0 ? 0 : this.#uint16()
    this.propertiesStart = this.propertiesEnd = 0
    if ((flags & FLAG.properties) !== 0) {
      this.#sized()
      this.propertiesStart = this.start
      this.propertiesEnd = this.end
    }
    this.#sized()
  }

  #packets(): void {
    const version = this.#uint8()
    if (!VERSIONS.includes(version)) this.#bad = true
    this.version = version as ProtocolVersion
    this.count = this.#uint16()
    this.#sized()
  }

  #sized(): void {
    const length = this.#uint32()
    this.start = this.#at
    if (this.#take(length)) this.end = this.#at
  }

  #uint8(): number {
    return this.#take(1) ? this.batch[this.#at - 1]! : 0
  }

  #uint16(): number {
    return this.#take(2) ? (this.batch[this.#at - 2]! << 8) | this.batch[this.#at - 1]! : 0
  }

  #uint32(): number {
    if (!this.#take(4)) return 0
    const at = this.#at - 4
    const { batch } = this
    return ((batch[at]! << 24) | (batch[at + 1]! << 16) | (batch[at + 2]! << 8) | batch[at + 3]!) >>> 0
  }

  #float64(): number {
    return this.#take(8) ? this.batch.readDoubleBE(this.#at - 8) : 0
  }

  #take(bytes: number): boolean {
    if (this.#bad || this.#at + bytes > this.batch.length) {
      this.#bad = true
      return false
    }
    this.#at += bytes
    return true
  }
}

/**
 * Decodes the description of one topic in a batch of messages forwarded by another node. It names the tenant, the
 * topic, the matching filters and any shared subscription group. Returns null if it is malformed.
 */
export function readTopicBlock(block: Buffer): TopicNames | null {
  if (block.length === 0) return null
  const kind = block[0]
  if (kind !== KIND.nodes && kind !== KIND.group && kind !== KIND.ordered) return null
  let at = 1
  let bad = false
  const uint16 = () => {
    at += 2
    if (at > block.length) bad = true
    return bad ? 0 : block.readUInt16BE(at - 2)
  }
  const text = () => {
    const length = uint16()
    at += length
    if (at > block.length) bad = true
    return bad ? '' : block.toString('utf8', at - length, at)
  }
  const tenant = text()
  const topic = text()
  const filters: string[] = []
  for (let left = uint16(); left > 0 && !bad; left--) filters.push(text())
  const name = kind === KIND.nodes ? '' : text()
  if (bad || at !== block.length || tenant === '' || topic === '' || filters.length === 0) return null
  if (kind === KIND.nodes) return { tenant, topic, filters, group: null }
  if (filters.length !== 1 || name === '') return null
  return { tenant, topic, filters, group: { name, ordered: kind === KIND.ordered } }
}
