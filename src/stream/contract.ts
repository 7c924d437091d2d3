import type { NodeId, TenantId } from '../domain/ids.ts'
import type { Message } from '../domain/message.ts'
import type { Dedup, StreamPosition } from '../inbox/index.ts'

export type { StreamPosition }

/** What an operator chooses. */
export interface StreamDefinition {
  tenant: TenantId
  name: string
  /** A message that matches several filters is recorded once. */
  filters: readonly string[]
  retentionMs: number
  /** The limit on stored bytes, before replication. Each partition gets an equal share. */
  retentionBytes: number
  /** Never changes. */
  partitions: number
}

export interface Stream extends StreamDefinition {
  /** 12 lowercase letters and digits. A stream that is deleted and created again has a new id. */
  id: string
  /** Rises with each change of the definition. */
  version: number
  createdMs: number
  /** `starting`: the partitions and routes do not reflect this version yet. `restoring`: it has no routes yet. */
  state: 'starting' | 'recording' | 'restoring'
  /** The nodes whose configuration file has this stream. Only a stream without any can be changed by the API. */
  declaredBy: readonly NodeId[]
  /** See `CatalogEntry`. */
  areLimitsChosen?: true | undefined
  /** Identifies the backup from which the stream was restored, and the stream in that backup. */
  restoredFrom?: string
}

export type StreamRef = Pick<Stream, 'tenant' | 'id' | 'partitions'>

export interface StreamRecord {
  partition: number
  /** Rises by one with each record of the partition, from 0. A purge leaves holes, and a recovery a {@link Jump}. */
  offset: number
  /** The cluster time of the log entry that recorded it. It never goes down within a partition. */
  timeMs: number
  /** See `stamp.ts`. Set only if the read asked for it, and the partition's leader is not of an older release. */
  stamp?: number | undefined
  /** As published. Its bytes are never modified, and may be views into a larger block. */
  message: Message
}

/** Stands for a record that is not settled. It has no payload, so a missing acknowledgement keeps no page in memory. */
export type TakenRecord = Pick<StreamRecord, 'partition' | 'offset' | 'timeMs'>

/** Offsets that a partition skipped after a recovery, because lost records may have had them. `end` is exclusive. */
export interface Jump {
  start: number
  end: number
}

export interface PartitionStatus {
  /** No record below this offset can be read. */
  firstOffset: number
  nextOffset: number
  messages: number
  bytes: number
  /** Null if the partition is empty. */
  oldestMs: number | null
  newestMs: number | null
  /** In ascending order. Absent if there are none. */
  jumps?: readonly Jump[]
}

export interface PartitionRead {
  /** A topic or topic filter. Null selects all, including topics that begin with `$`. */
  filter: string | null
  /** The span of offsets to read. `end` is exclusive, and null means the end of the partition. */
  start: number
  end: number | null
  /** Reads from `end` towards `start`, newest first. */
  reverse?: boolean
  /** Asks for each record's `stamp`. Only for a forward read. */
  stamps?: boolean
  /** Marks a read for a backup, which the leader verifies with other replicas. */
  isExport?: boolean
  messagesMax: number
  /** A page that is not empty may exceed this by one record. */
  bytesMax: number
}

/** One page of a partition. The work for a page is bounded, so it may be empty without being the last. */
export interface PartitionPage extends Pick<PartitionStatus, 'jumps'> {
  records: StreamRecord[]
  /** The `start` of the next read, or its `end` in reverse. All offsets up to it have been examined. */
  next: number
  /** The time of the last examined record, matching or not. Null if none was examined. */
  examinedMs: number | null
  /** True if nothing was left in the span. */
  done: boolean
  /** The partition's bounds. If `start` is below `firstOffset`, the records between them are gone. */
  firstOffset: number
  nextOffset: number
  /** No record from `nextOffset` on will have an earlier time. A leader of an older release does not report it. */
  closedMs?: number | undefined
}

/** `repeated`: its dedup key was recorded before. `absent`: the stream was deleted, or a recovery lost the partition. */
export type AppendOutcome = 'recorded' | 'repeated' | 'absent'

export interface StreamPurge {
  /** Null selects all topics. */
  filter: string | null
  /** The span of record times. `toMs` is exclusive, and null means no bound. */
  fromMs: number | null
  toMs: number | null
}

/** What one stream stores in the partitions that this node leads. */
export interface StreamUsage extends Omit<PartitionStatus, 'firstOffset' | 'nextOffset' | 'jumps'> {
  tenant: TenantId
  id: string
}

export type StoredBytes = Pick<StreamUsage, 'tenant' | 'id' | 'bytes'>

/**
 * The records of all streams, on a node with any roles. Reads are linearizable.
 *
 * Errors: NOT_FOUND for a stream without partitions; INVALID_ARGUMENT; NO_QUORUM; OVERLOADED.
 */
export interface StreamStore {
  /** Creates the key space and the partitions if needed, and sets the retention. An older version changes nothing. */
  configure(stream: Stream): Promise<void>
  /** Like {@link configure}, for a stream that has been recording. A lost partition continues above its old offsets. */
  repair(stream: Stream): Promise<void>
  /** Deletes a stream's partitions. Their space is freed in the background. Idempotent. */
  remove(stream: StreamRef): Promise<void>
  /** Appends to one partition in call order. `done` is called when a quorum has synced the record. */
  append(
    stream: StreamRef,
    partition: number,
    entry: { message: Message; dedup: Dedup | null },
    done: (error: Error | null, outcome: AppendOutcome | null) => void,
  ): void
  /** Returns one status per partition. */
  status(stream: StreamRef, options?: Pick<PartitionRead, 'isExport'>): Promise<PartitionStatus[]>
  /** Returns the offset of the first record at or after a time, or the next offset if there is none. */
  seek(stream: StreamRef, partition: number, timeMs: number): Promise<number>
  read(stream: StreamRef, partition: number, read: PartitionRead): Promise<PartitionPage>
  /**
   * Deletes matching records in a bounded step. Call it again with `next` until that is null. Records that are appended
   * after the first step are kept.
   */
  purge(stream: StreamRef, purge: StreamPurge, after: string | null): Promise<{ purged: number; next: string | null }>
  /**
   * Appends a backup's records with their own offsets and times, skipping those below the next offset, and returns how
   * many it added. Then raises the next offset to `nextOffset`, if that is given. Only for a stream that is `restoring`.
   */
  restore(stream: StreamRef, partition: number, records: readonly StreamRecord[], nextOffset?: number): Promise<number>
  /** Calls `listener` whenever this node's replica of the partition, if it has one, appends. Returns a stop function. */
  watch(stream: StreamRef, partition: number, listener: (nextOffset: number) => void): () => void
  /** Returns the next offset in this node's replica of the partition, or null if it has none. */
  localNextOffset(stream: StreamRef, partition: number): number | null
  /** Returns the node that is believed to lead the partition, or '' if that is unknown. */
  leader(stream: StreamRef, partition: number): string
  /** Returns the id of the range that is believed to hold a partition's head, or '' if none is known. */
  rangeOf(stream: StreamRef, partition: number): string
  /** Returns the totals of some streams, or of all, over the partitions that this node leads. */
  usage(streams?: readonly StreamRef[]): StreamUsage[]
  /** Returns the bytes of {@link usage} for the streams in which they may have changed since the last call. */
  changedBytes(): StoredBytes[]
}

/** With `micros`, the start is the stamp `timeMs * 1000 + micros`. */
export type StreamStart = 'earliest' | 'latest' | { timeMs: number; micros?: number }

export interface ReaderOptions {
  tenant: TenantId
  name: string
  filter: string | null
  /** If its id is not that of the current stream with this name, the reader starts at that stream's first record. */
  position: StreamPosition
  /** Merges live records by stamp too. Each then waits until no other partition can have an earlier one. */
  isOrdered?: boolean
  /** For logs, metrics and listings. `subscription` is the whole topic filter that the client sent. */
  clientId: string
  subscription: string
  /** Called when {@link StreamReader.peek} has a record again, after it returned null. Never called synchronously. */
  readable(): void
}

/**
 * Follows a stream from a position: stored records first, merged by time, and then live ones. It reads ahead by a bounded
 * amount, and retries failed reads itself. While the stream does not exist, it waits.
 */
export interface StreamReader {
  /** Returns the next record without consuming it, or null if none is buffered. */
  peek(): StreamRecord | null
  /** Consumes the record that {@link peek} returned. It holds back the position until it is settled. */
  take(): TakenRecord
  /** Reports that a taken record was acknowledged or skipped. Records may be settled in any order. */
  settle(record: TakenRecord): void
  /** The position below which every record is settled or does not match the filter. */
  position(): StreamPosition
  close(): void
}

export interface ReaderStatus {
  clientId: string
  subscription: string
  position: StreamPosition
  /** Records that the retention deleted before this reader read them, since it was opened. */
  missed: number
}
