import { hashText, murmurStep } from '../../base/bytes/hash.ts'
import { BrokerError } from '../../base/errors.ts'
import type { Write } from '../engine/engine.ts'
import type { Run } from './entry.ts'
import { holds, type Interval, type Intervals, intersect, join, NO_INTERVALS, without } from './intervals.ts'
import { answersKey, encodeMark, type Mark, markKey } from './schema.ts'

/** Serializes responses, so that a command retried after a restart still gets its original response. */
export interface ResponseCodec {
  encode(responses: readonly unknown[]): Uint8Array
  decode(bytes: Uint8Array): unknown[]
}

export interface StreamLimits {
  /**
   * Maximum number of responses that are cached for the retries of one client command stream. The oldest are evicted
   * first. The default, 65,536, is more commands than fit into a client's window.
   */
  answersMax: number
  /**
   * To detect retries, a range remembers the applied commands of each sender. Once it knows more than this many
   * senders, it forgets those that have been idle for `idleMsMax`. Default 256.
   */
  streamsMax: number
  /**
   * To detect retries, a range remembers the applied commands of each sender. It may forget a sender that has been idle
   * for this many ms, which is far longer than any sender keeps retrying. Default one hour.
   */
  idleMsMax: number
}

export const STREAM_LIMITS: StreamLimits = { answersMax: 65_536, streamsMax: 256, idleMsMax: 3_600_000 }

/** Placeholder response for a duplicate command whose original response is no longer cached. */
export const LOST = Symbol('lost response')

/**
 * The responses to a run of consecutively numbered commands, cached in case the sender retries them. `first` is the
 * sequence number of the first command.
 */
export interface CachedResponses {
  first: number
  responses: readonly unknown[]
}

interface Stream {
  /** The storage key under which the highest applied sequence number of this sender's commands is saved. */
  readonly key: Uint8Array
  mark: Mark
  answers: CachedResponses[]
  count: number
}

/**
 * The result of checking a client's batch of commands for duplicates: how many were already applied, or why the whole
 * batch is rejected.
 */
export type RunAdmission = { repeated: number; error: null } | { repeated: 0; error: BrokerError }

/**
 * Records which commands a range has applied, so that a retried command is not applied twice. This is the replicated
 * client session table of the Raft thesis, section 6.3. It is unrelated to MQTT sessions.
 *
 * Each sender numbers its commands. A duplicate gets the cached response, and a command whose predecessor has not been
 * applied is rejected.
 *
 * A split copies the table to both ranges, and each records which pending commands went to the other. A later merge can
 * therefore combine the tables, however the boundaries have changed in between.
 */
export class ClientSessions {
  readonly #service: string
  readonly #range: string
  readonly #codec: ResponseCodec | null
  readonly #limits: StreamLimits
  readonly #streams = new Map<string, Stream>()

  /** @param codec serializes cached responses for storage. If null, responses are cached in memory only. */
  constructor(owner: { service: string; range: string }, codec: ResponseCodec | null, limits: StreamLimits) {
    this.#service = owner.service
    this.#range = owner.range
    this.#codec = codec
    this.#limits = limits
  }

  get size(): number {
    return this.#streams.size
  }

  /** Hashes the senders' highest applied sequence numbers. The order of the senders differs between replicas, and has no effect. */
  hash(): number {
    let sum = 0
    for (const [name, { mark }] of this.#streams)
      if (mark.number > 0) sum = (sum + murmurStep(hashText(name), mark.number)) | 0
    return sum
  }

  /** Returns the records in which those numbers are stored. */
  *marks(): Iterable<{ key: Uint8Array; value: Uint8Array }> {
    for (const { key, mark } of this.#streams.values()) if (mark.number > 0) yield { key, value: encodeMark(mark) }
  }

  /** Returns the first and the last key of each sender's cached responses. */
  *responseKeys(): Iterable<[Uint8Array, Uint8Array]> {
    for (const [name, { answers }] of this.#streams) {
      const keyOf = ({ first }: CachedResponses) => answersKey(this.#service, this.#range, name, first)
      if (answers.length > 0) yield [keyOf(answers[0]!), keyOf(answers.at(-1)!)]
    }
  }

  /** At startup, loads the highest command number that one node has had applied here. It is used to drop retries. */
  load(stream: string, mark: Mark): void {
    this.#streams.set(stream, { key: this.#key(stream), mark, answers: [], count: 0 })
  }

  /**
   * Restores from disk the responses that are kept in case a sender retries its commands. `first` is the sequence
   * number of the first response, and must increase from call to call.
   */
  loadAnswers(stream: string, first: number, bytes: Uint8Array): void {
    const known = this.#streams.get(stream)
    if (known === undefined || this.#codec === null) return
    const responses = this.#codec.decode(bytes)
    known.answers.push({ first, responses })
    known.count += responses.length
  }

  /**
   * Whether this range has applied the command with the given sequence number. `stream` identifies the sender's
   * sequence of commands. Numbers start at 1, and 0 always counts as applied.
   */
  has(stream: string, number: number): boolean {
    const known = this.#streams.get(stream)
    return number === 0 || (known !== undefined && isApplied(known.mark, number))
  }

  /**
   * Checks a client's batch of commands for duplicates and gaps. Returns how many of the commands were already applied,
   * or the error that rejects the whole batch.
   */
  admit(run: Run, nowMs: number, writes: Write[]): RunAdmission {
    const known = this.#streams.get(run.stream)
    const applied = known?.mark.number ?? 0
    // Check for a gap in the sender's sequence numbers before changing any state. A rejected batch writes nothing to
    // disk, so an in-memory change would make this replica differ from the others after a restart.
    if (!this.has(run.stream, run.previous)) {
      const message = `Cannot apply command ${run.first} of stream "${run.stream}": command ${run.previous} is missing; resend from ${applied + 1}`
      return { repeated: 0, error: new BrokerError('SEQUENCE_GAP', message, { hint: { applied } }) }
    }
    const stream = known ?? this.#open(run.stream, nowMs, writes)
    const { mark } = stream
    const repeated = countApplied(mark, run)
    if (repeated < run.count) stream.mark = advanced(mark, run, repeated, nowMs)
    return { repeated, error: null }
  }

  /**
   * Caches the responses to a batch's newly applied commands, and evicts cached responses that the client has
   * acknowledged.
   */
  record(run: Run, repeated: number, responses: readonly unknown[], writes: Write[]): void {
    const stream = this.#streams.get(run.stream)!
    const first = run.first + repeated
    insert(stream.answers, { first, responses })
    stream.count += responses.length
    writes.push({ type: 'put', key: stream.key, value: encodeMark(stream.mark) })
    if (this.#codec !== null) {
      const key = answersKey(this.#service, this.#range, run.stream, first)
      writes.push({ type: 'put', key, value: this.#codec.encode(responses) })
    }
    let drop = 0
    for (const each of stream.answers) {
      const acknowledged = each.first + each.responses.length - 1 <= run.answered
      if (!acknowledged && stream.count <= this.#limits.answersMax) break
      stream.count -= each.responses.length
      drop++
      if (this.#codec === null) continue
      writes.push({ type: 'delete', key: answersKey(this.#service, this.#range, run.stream, each.first) })
    }
    if (drop > 0) stream.answers.splice(0, drop)
  }

  /** Returns the cached responses to the first `count` commands of a retried batch. */
  recall(run: Run, count: number): unknown[] {
    const responses = new Array<unknown>(count).fill(LOST)
    for (const each of this.#streams.get(run.stream)!.answers) {
      const from = Math.max(each.first, run.first)
      const to = Math.min(each.first + each.responses.length, run.first + count)
      for (let number = from; number < to; number++) {
        responses[number - run.first] = each.responses[number - each.first]
      }
    }
    return responses
  }

  /**
   * When a range splits, copies each client's applied sequence numbers and cached responses to the new range, so that
   * it can detect retries too.
   */
  copyTo(child: ClientSessions, writes: Write[]): void {
    for (const [name, { mark, answers, count }] of this.#streams) {
      const key = child.#key(name)
      child.#streams.set(name, { key, mark, answers: answers.slice(), count })
      writes.push({ type: 'put', key, value: encodeMark(mark) })
      if (this.#codec === null) continue
      for (const { first, responses } of answers) {
        const record = answersKey(child.#service, child.#range, name, first)
        writes.push({ type: 'put', key: record, value: this.#codec.encode(responses) })
      }
    }
  }

  /**
   * When two ranges merge, adds the right-hand range's record of applied client commands (its Raft client session
   * table) to this range's.
   */
  absorb(right: ClientSessions, writes: Write[]): void {
    for (const [name, { mark, answers }] of right.#streams) {
      const known = this.#streams.get(name)
      const stream: Stream = known ?? { key: this.#key(name), mark, answers: [], count: 0 }
      if (known === undefined) this.#streams.set(name, stream)
      stream.mark = mergeMarks(stream.mark, mark)
      writes.push({ type: 'put', key: stream.key, value: encodeMark(stream.mark) })
      for (const { first, responses } of answers) {
        // Both of the merging ranges may have cached the same responses, because an earlier split copied the cache to
        // both halves. Skip those that this range already has.
        if (stream.answers.some((each) => each.first === first)) continue
        insert(stream.answers, { first, responses })
        stream.count += responses.length
        if (this.#codec === null) continue
        const record = answersKey(this.#service, this.#range, name, first)
        writes.push({ type: 'put', key: record, value: this.#codec.encode(responses) })
      }
    }
  }

  #open(name: string, nowMs: number, writes: Write[]): Stream {
    if (this.#streams.size >= this.#limits.streamsMax) this.#evictIdle(nowMs, writes)
    const stream: Stream = { key: this.#key(name), mark: { number: 0, nowMs }, answers: [], count: 0 }
    this.#streams.set(name, stream)
    return stream
  }

  #evictIdle(nowMs: number, writes: Write[]): void {
    for (const [name, { key, mark, answers }] of this.#streams) {
      if (nowMs - mark.nowMs < this.#limits.idleMsMax) continue
      this.#streams.delete(name)
      writes.push({ type: 'delete', key })
      for (const { first } of answers) {
        if (this.#codec === null) break
        writes.push({ type: 'delete', key: answersKey(this.#service, this.#range, name, first) })
      }
    }
  }

  #key(stream: string): Uint8Array {
    return markKey(this.#service, this.#range, stream)
  }
}

function isApplied({ number, open }: Mark, which: number): boolean {
  return which <= number && (open === undefined || !holds(open, which))
}

/**
 * Counts the commands of a batch that were already applied. They always form a prefix of the batch, because commands
 * are applied in order.
 */
function countApplied(mark: Mark, run: Run): number {
  if (mark.open === undefined) return Math.max(0, Math.min(run.count, mark.number - run.first + 1))
  let count = 0
  while (count < run.count && isApplied(mark, run.first + count)) count++
  return count
}

/**
 * Records that a batch of a sender's commands has been applied, so that a retry is recognized. Returns the updated
 * record.
 * @param mark the record before this batch
 * @param run the batch of commands
 * @param repeated how many commands at the start of the batch had already been applied
 */
function advanced(mark: Mark, run: Run, repeated: number, nowMs: number): Mark {
  const last = run.first + run.count - 1
  const number = Math.max(mark.number, last)
  if (mark.open === undefined && run.apart === undefined) return { number, nowMs }
  const from = repeated === 0 ? run.previous + 1 : run.first + repeated
  // Commands whose sequence numbers the sender skipped count as applied, because it has abandoned them. Those in
  // `run.apart` do not, because the sender is still sending them to another range.
  const apart = repeated === 0 ? intersect(run.apart ?? NO_INTERVALS, [[from, run.first - 1]]) : NO_INTERVALS
  const between = intersect(apart, notApplied(mark, number))
  const open = join(without(without(mark.open ?? NO_INTERVALS, from, last), 0, run.answered), between)
  return open.length === 0 ? { number, nowMs } : { number, nowMs, open }
}

function mergeMarks(a: Mark, b: Mark): Mark {
  const number = Math.max(a.number, b.number)
  const open = intersect(notApplied(a, number), notApplied(b, number))
  const mark = { number, nowMs: Math.max(a.nowMs, b.nowMs) }
  return open.length === 0 ? mark : { number, nowMs: mark.nowMs, open }
}

/**
 * Returns which of a sender's commands this range has not applied, as intervals of sequence numbers. These are the gaps
 * below the highest applied number, plus all numbers above it up to `to`.
 */
function notApplied({ number, open = NO_INTERVALS }: Mark, to: number): Intervals {
  if (to <= number) return open
  const above: Interval = [number + 1, to]
  return join(open, [above])
}

/** Inserts cached command responses into a list sorted by sequence number. They nearly always belong at the end. */
function insert(answers: CachedResponses[], added: CachedResponses): void {
  let at = answers.length
  while (at > 0 && answers[at - 1]!.first > added.first) at--
  answers.splice(at, 0, added)
}
