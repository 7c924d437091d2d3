/** Divides the records of a backup into the batches that the API restores. */
import { type BackupRecord, RecordEncoder } from '../format/index.ts'
import type { BackupFormat } from '../stage.ts'

export interface RestoreBatch {
  /**
   * The kind of records in this restore batch. Before sending a batch, wait until all earlier batches of other kinds
   * have been restored.
   */
  stage: string
  block: Uint8Array
  /** The number of the backup's records in the batch. */
  records: number
  /**
   * True if this batch holds the rest of a session, queue or stream that began in an earlier batch. It must be restored after
   * the previous batch.
   */
  continued: boolean
  unfinished: boolean
}

/**
 * The target size of a restore batch, in records and in bytes. A batch may grow beyond it to finish the current session
 * or queue. At twice this size, the batch ends even in the middle of a queue.
 */
const BATCH_RECORDS = 2_000
const BATCH_BYTES = 512 * 1024

export class RestoreBatcher {
  readonly #format: BackupFormat
  readonly #hooks: ((record: BackupRecord) => BackupRecord)[]
  #encoder: RecordEncoder
  #stage = ''
  #parent: BackupRecord | null = null
  #continued = false
  /** API tokens are restored last, because they can change whether the restore's own requests are authorized. */
  #tokens: RecordEncoder

  constructor(format: BackupFormat) {
    this.#format = format
    this.#hooks = format.stages.flatMap((stage) => stage.beforeSend?.() ?? [])
    this.#encoder = new RecordEncoder(format)
    this.#tokens = new RecordEncoder(format)
  }

  /** Adds backup records to the current restore batch, and yields each batch as it fills up. */
  *add(records: Iterable<BackupRecord>): Generator<RestoreBatch> {
    for (let record of records) {
      for (const hook of this.#hooks) record = hook(record)
      if (record.type === 'row' && record.table === 'tokens') {
        if (isFull(this.#tokens, 4)) yield* this.#cutTokens()
        // Copy the value, because a view would keep the whole block of the backup file in memory.
        this.#tokens.add({ ...record, value: Buffer.from(record.value) })
        continue
      }
      const { name, batch = name, batchMax, orderProblem, staysWith } = this.#format.typeOf(record)
      if (orderProblem === undefined) {
        const hasEnough = isFull(this.#encoder, 1) || this.#encoder.count >= (batchMax ?? Infinity)
        if (batch !== this.#stage || (hasEnough && !staysWith?.(record, this.#parent!))) yield* this.#cut(false)
        this.#stage = batch
        this.#parent = record
      } else if (isFull(this.#encoder, 2)) {
        yield* this.#cut(true)
        this.#encoder.add(this.#parent!)
      }
      this.#encoder.add(record)
    }
  }

  /** Yields the current batch if it belongs to this stage. */
  *cut(stage: string): Generator<RestoreBatch> {
    if (this.#stage === stage) yield* this.#cut(false)
  }

  *finish(): Generator<RestoreBatch> {
    yield* this.#cut(false)
    yield* this.#cutTokens()
  }

  *#cut(unfinished: boolean): Generator<RestoreBatch> {
    const encoder = this.#encoder
    if (encoder.count === 0) return
    const continued = this.#continued
    this.#encoder = new RecordEncoder(this.#format)
    this.#continued = unfinished
    const records = encoder.count - (continued ? 1 : 0)
    yield { stage: this.#stage, block: encoder.finish(), records, continued, unfinished }
  }

  *#cutTokens(): Generator<RestoreBatch> {
    const encoder = this.#tokens
    if (encoder.count === 0) return
    this.#tokens = new RecordEncoder(this.#format)
    yield { stage: 'token', block: encoder.finish(), records: encoder.count, continued: false, unfinished: false }
  }
}

function isFull(encoder: RecordEncoder, factor: number): boolean {
  return encoder.count >= BATCH_RECORDS * factor || encoder.bytes >= BATCH_BYTES * factor
}
