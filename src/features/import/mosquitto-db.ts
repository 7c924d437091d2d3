/** Converts the sessions, subscriptions, queues and retained messages of `mosquitto.db` into backup records. */
import { closeSync, fstatSync, openSync, readSync, statSync } from 'node:fs'
import { describeFileError } from '../../base/io/text-file.ts'
import { lastTimestamp } from '../../base/time/hlc.ts'
import { toStoredJson } from '../../connectors/manager/records.ts'
import type { TenantId } from '../../domain/ids.ts'
import { type Message, NO_EXPIRY } from '../../domain/message.ts'
import { topicMatches } from '../../domain/topic.ts'
import type { BackupRecord, QueuedRecord, SessionRecord } from '../backup/format/index.ts'
import { formatWith } from '../backup/stages/index.ts'
import { INBOX_BACKUP, SESSION_PACKET_IDS } from '../inbox/backup/index.ts'
import { RETAIN_BACKUP } from '../retain/backup.ts'
import { findBridgeSessions, forwards, type ImportedBridge, inPublishOrder } from './mosquitto-db-bridges.ts'
import { type ByteSource, type DbClient, type DbEntry, MosquittoDb, unreadable } from './mosquitto-db-file.ts'

/** The backup format with the record types that an import writes. It loads no descriptors. */
export const IMPORT_FORMAT = formatWith([...INBOX_BACKUP, RETAIN_BACKUP])

export interface MosquittoDbOptions {
  /** The tenant into which all sessions and messages are imported. */
  tenant: TenantId
  nowMs: number
  /** The converted bridges. The messages that mosquitto has queued for each go to its connector. */
  bridges?: readonly ImportedBridge[]
  /** Called at the end of the import, once for each kind of data that was skipped or changed. */
  warn(text: string): void
}

const NEVER = 0xffff_ffff
const READ_AHEAD_BYTES = 4 * 1024
/** The number of places in the file that are buffered: clients, subscriptions and messages are read alternately. */
const WINDOWS = 4
/** Maximum queue entries that the import creates for one message and client. */
const COPIES_MAX = 32
/**
 * Maximum number of imported QoS 2 publishes that still await their PUBREL. Further ones are dropped. The number is
 * limited because the import must match each one against every subscription.
 */
const UNROUTED_MAX = 1_000

/** Yields the backup records of a `mosquitto.db`. If the file is not valid, throws INVALID_ARGUMENT before the first. */
export async function* mosquittoDbRecords(path: string, options: MosquittoDbOptions): AsyncGenerator<BackupRecord> {
  const file = openFile(path)
  try {
    yield* convertMosquittoDb(new MosquittoDb(fileSource(file, path), path), options)
  } finally {
    closeSync(file)
  }
}

export function convertMosquittoDb(db: MosquittoDb, options: MosquittoDbOptions): Iterable<BackupRecord> {
  return new Converter(db, options).records()
}

/**
 * A QoS 2 publish that mosquitto has not forwarded yet, because it waits for the PUBREL. FlockMQ forwards a message
 * earlier, before it sends PUBREC, so the import must add the message to the subscribers' queues.
 */
interface Unrouted {
  id: bigint
  topic: string
  publisher: string
  retain: boolean
}

class Converter {
  readonly #db: MosquittoDb
  readonly #options: MosquittoDbOptions
  readonly #warnings = new Map<string, number>()
  readonly #unrouted: Unrouted[] = []
  #timestamp: number

  constructor(db: MosquittoDb, options: MosquittoDbOptions) {
    this.#db = db
    this.#options = options
    this.#timestamp = lastTimestamp(options.nowMs - 1)
  }

  *records(): Generator<BackupRecord> {
    const db = this.#db
    const { bridges = [], warn } = this.#options
    if (db.hasReceived) for (const client of db.clients.values()) this.#collectUnrouted(client)
    const bridgesById = findBridgeSessions(bridges, db.clients, warn)
    for (const client of db.clients.values()) {
      const bridge = bridgesById.get(client.clientId)
      yield* bridge === undefined ? this.#session(client) : this.#backlog(bridge, client)
    }
    yield* this.#retained()
    if (db.ignoredChunks > 0) this.#warnings.set('Records of an unknown type or client were skipped', db.ignoredChunks)
    for (const [text, count] of this.#warnings) this.#options.warn(`${text}: ${count}`)
  }

  #collectUnrouted({ entries }: DbClient): void {
    for (const { stage, messageId: id } of entries) {
      const message = stage === 'received' ? this.#db.message(id) : null
      if (message === null) continue
      const { topic, publisher, retain } = message
      if (this.#unrouted.length < UNROUTED_MAX) this.#unrouted.push({ id, topic, publisher, retain })
      else this.#warn(`QoS 2 publishes that awaited PUBREL were dropped after the first ${UNROUTED_MAX}`)
    }
  }

  *#session(client: DbClient): Generator<BackupRecord> {
    const session = this.#sessionRecord(client)
    if (client.expirySeconds === 0) this.#reportLostQueue(client)
    if (session === null || !this.#isValid(session)) return
    yield session
    const { tenant, clientId } = session
    for (const subscription of client.subscriptions) {
      const record = { type: 'subscription', tenant, clientId, ...subscription } as const
      if (this.#isValid(record)) yield record
    }
    let sequence = 0
    for (const entry of this.#queueOf(client)) {
      const record = this.#queuedRecord(entry, sequence)
      if (record === null || !this.#isValid(record)) continue
      sequence = record.sequence
      yield record
    }
  }

  /**
   * Converts the queue of a bridge into the backlog of its connector. The connector's definition precedes it, so that a
   * restore gives the backlog only to a connector with the same destination.
   */
  *#backlog(bridge: ImportedBridge, client: DbClient): Generator<BackupRecord> {
    const { tenant } = this.#options
    const { name, definition } = bridge
    let sequence = 0
    for (const { stage, messageId, qos, retain } of inPublishOrder(this.#queueOf(client))) {
      const message = stage === 'queued' || stage === 'sent' ? this.#message(messageId, false) : null
      if (message === null) continue
      if (!forwards(bridge, message.topic)) {
        // The connector publishes its own connection state, so mosquitto's is not missed.
        if (!message.topic.startsWith('$SYS/'))
          this.#warn(`Messages for the bridge ${name} on a topic that is not converted were skipped`)
        continue
      }
      message.retain = retain
      const delivery = { qos: qos === 0 ? 0 : 1, retain, standing: false, packetId: 0, member: '' } as const
      const record: QueuedRecord = { type: 'queued', sequence: sequence + 1, message, subscriptionIds: [], ...delivery }
      if (!this.#isValid(record)) continue
      if (sequence++ === 0) {
        yield {
          type: 'connector',
          tenant,
          name,
          paused: false,
          definition: toStoredJson(definition),
          redacted: false,
          originCluster: null,
          formerRules: null,
          areLimitsChosen: null,
        }
        yield { type: 'connectorQueue', tenant, name, partition: 0, partitions: 1 }
      }
      yield record
    }
  }

  /** Counts the messages of a session without an expiry interval. That is how mosquitto 2.0 stores a bridge. */
  #reportLostQueue({ entries }: DbClient): void {
    for (const { stage } of entries) {
      if (stage !== 'queued' && stage !== 'sent') continue
      this.#warn(
        'Messages for a bridge that is not converted, or for a session that ended with its connection, were skipped',
      )
    }
  }

  *#queueOf(client: DbClient): Generator<DbEntry> {
    yield* client.entries
    if (this.#unrouted.length > 0) yield* this.#routedTo(client)
  }

  /** Converts a mosquitto session into a backup record. Returns null if the session has expired. */
  #sessionRecord({ clientId, user, expirySeconds, expiresAt, entries }: DbClient): SessionRecord | null {
    const { tenant, nowMs } = this.#options
    const isCountingDown = expirySeconds !== NEVER && expiresAt !== 0
    if (expirySeconds === 0 || (isCountingDown && expiresAt * 1000 <= nowMs)) return null
    const received = new Set<number>()
    if (this.#db.hasReceived)
      for (const { stage, packetId } of entries) if (stage === 'received') received.add(packetId)
    return {
      type: 'session',
      tenant,
      clientId,
      user,
      address: '',
      // `mosquitto.db` does not record the client's MQTT version. Assume MQTT 5 if the session has an expiry interval,
      // because only MQTT 5 clients can set one.
      protocol: expirySeconds === NEVER ? 4 : 5,
      expirySeconds,
      disconnectedAtMs: isCountingDown ? Math.max(0, expiresAt - expirySeconds) * 1000 : nowMs,
      limits: null,
      receivedPacketIds: [...received],
      ownsClientId: null,
      predatesOwners: null,
      provider: null,
    }
  }

  /**
   * Yields a queue entry for each QoS 2 publish that mosquitto had not forwarded yet and that matches this client's
   * subscriptions. As with `overlappingSubscriptions: copy-each`, each subscription identifier gets its own.
   */
  *#routedTo({ clientId, subscriptions }: DbClient): Generator<DbEntry> {
    const entries = new Map<Unrouted, Map<number, DbEntry>>()
    for (const { filter, qos, noLocal, retainAsPublished, subscriptionId } of subscriptions) {
      for (const each of this.#unrouted) {
        if (qos === 0 || (noLocal && each.publisher === clientId) || !topicMatches(filter, each.topic)) continue
        const copies = entries.get(each) ?? new Map<number, DbEntry>()
        if (copies.size === COPIES_MAX && !copies.has(subscriptionId)) continue
        const entry: DbEntry = copies.get(subscriptionId) ?? {
          messageId: each.id,
          packetId: 0,
          qos,
          retain: false,
          subscriptionIds: subscriptionId === 0 ? [] : [subscriptionId],
          stage: 'queued',
        }
        entries.set(each, copies.set(subscriptionId, entry))
        if (qos > entry.qos) entry.qos = qos
        entry.retain ||= each.retain && retainAsPublished
      }
    }
    if (entries.size > 0) yield* this.#unrouted.flatMap((each) => [...(entries.get(each)?.values() ?? [])])
  }

  /**
   * Converts a message in a mosquitto queue into a backup record, or returns null if there is nothing to deliver. The
   * record gets a sequence number above `previous`. A message in flight must keep its packet id, and FlockMQ derives
   * packet ids from sequence numbers. Such a message therefore gets a number that yields its existing id.
   */
  #queuedRecord(entry: DbEntry, previous: number): QueuedRecord | null {
    const { stage, qos, retain, subscriptionIds } = entry
    if (stage === 'received' || stage === 'unacknowledged') return null
    const isInFlight = stage !== 'queued' && qos > 0
    const packetId = isInFlight && entry.packetId <= SESSION_PACKET_IDS ? entry.packetId : 0
    if (isInFlight && packetId === 0 && qos === 2) {
      this.#warn(
        `QoS 2 deliveries in flight with a packet id above ${SESSION_PACKET_IDS} get a new id and may arrive twice`,
      )
    }
    const message = stage === 'released' ? null : this.#message(entry.messageId, packetId !== 0)
    if (message === null && (stage !== 'released' || packetId === 0)) return null
    const next = previous + 1
    const gap =
      packetId === 0 ? 0 : (packetId - 1 - (next % SESSION_PACKET_IDS) + SESSION_PACKET_IDS) % SESSION_PACKET_IDS
    const sequence = next + gap
    return { type: 'queued', sequence, message, qos, retain, standing: false, subscriptionIds, packetId, member: '' }
  }

  *#retained(): Generator<BackupRecord> {
    const newer = new Map(this.#unrouted.filter(({ retain }) => retain).map(({ topic, id }) => [topic, id]))
    for (const ids of [this.#db.retained, newer.values()]) {
      for (const id of ids) {
        const message = this.#message(id, false)
        if (message === null || message.payload.length === 0) continue
        if (ids === this.#db.retained && newer.has(message.topic)) continue
        message.retain = true
        const record = { type: 'retained', tenant: this.#options.tenant, message } as const
        if (this.#isValid(record)) yield record
      }
    }
  }

  /**
   * Reads a message from `mosquitto.db`. Returns null if it is missing or too large, or if it has expired before its
   * delivery began [MQTT-3.3.2-5].
   */
  #message(id: bigint, isInFlight: boolean): Message | null {
    const stored = this.#db.message(id)
    if (stored === null) {
      this.#warn('References to messages that the file does not contain were skipped')
      return null
    }
    if (stored.isTooLarge) {
      this.#warn('Messages larger than 16 MiB were skipped')
      return null
    }
    const { topic, payload, qos, retain, properties, publisher, expiresAt } = stored
    const leftSeconds = Math.min(Math.max(0, Math.ceil(expiresAt - this.#options.nowMs / 1000)), NEVER - 1)
    if (expiresAt !== 0 && leftSeconds === 0 && !isInFlight) return null
    // `mosquitto.db` does not record when a message was published, so use the time of the import instead.
    const expirySeconds = expiresAt === 0 ? NO_EXPIRY : leftSeconds
    return { topic, payload, qos, retain, properties, publisher, expirySeconds, timestamp: ++this.#timestamp }
  }

  #isValid(record: BackupRecord): boolean {
    const problem = IMPORT_FORMAT.problemOf(record)
    if (problem !== null) this.#warn(`Records of type "${record.type}" with ${problem} were skipped`)
    return problem === null
  }

  #warn(text: string): void {
    this.#warnings.set(text, (this.#warnings.get(text) ?? 0) + 1)
  }
}

function openFile(path: string): number {
  try {
    if (statSync(path).isFile()) return openSync(path, 'r')
  } catch (error) {
    throw unreadable(path, describeFileError(error))
  }
  throw unreadable(path, 'it is not a regular file')
}

/**
 * Returns a buffered reader for the database file. It reads ahead, so that consecutive small records need only one
 * system call.
 */
function fileSource(file: number, path: string): ByteSource {
  const { size } = fstatSync(file)
  /** The buffered parts of the file, with the most recently used first. */
  const windows: { start: number; bytes: Buffer }[] = []
  const read = (offset: number, length: number): Buffer => {
    const at = windows.findIndex(({ start, bytes }) => offset >= start && offset + length <= start + bytes.length)
    if (at > 0) windows.unshift(windows.splice(at, 1)[0]!)
    if (at < 0) {
      const bytes = Buffer.allocUnsafe(Math.min(Math.max(length, READ_AHEAD_BYTES), size - offset))
      if (readSync(file, bytes, 0, bytes.length, offset) < bytes.length) {
        throw unreadable(path, 'it changed while it was read; stop mosquitto first')
      }
      if (windows.unshift({ start: offset, bytes }) > WINDOWS) windows.pop()
    }
    const { start, bytes } = windows[0]!
    return bytes.subarray(offset - start, offset - start + length)
  }
  return { size, read }
}
