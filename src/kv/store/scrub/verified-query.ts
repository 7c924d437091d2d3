import { BrokerError } from '../../../base/errors.ts'
import type { QueryCallback, QueryRequest } from '../../client/transport.ts'
import { compareBytes, earlierEnd, FIRST_KEY, keyAfter, laterStart } from '../../engine/bytes.ts'
import type { Bounds, Cursor } from '../../engine/engine.ts'
import type { Reader } from '../../range/coprocessor.ts'
import type { Replica } from '../replica/replica.ts'
import type { KeySpan } from './contract.ts'

/**
 * Executes a query on the leader, and responds once other replicas have confirmed what it read. If they do not, the
 * client retries, and reaches the next leader if this one was outvoted.
 */
export function executeVerified(
  { id, range, queries, scrub }: Replica,
  request: QueryRequest<unknown>,
  nowMs: number,
  answer: QueryCallback<unknown>,
): void {
  const reader = new RecordingReader(range.reader)
  const verify: QueryCallback<unknown> = (error, result) => {
    const spans = reader.spans()
    if (error !== null || spans.length === 0) return answer(error, result)
    scrub.compare(spans, ({ outcome }) => {
      if (outcome === null) return
      if (outcome === 'agreed' || outcome === 'alone') return answer(null, result)
      const reason = range.halted ?? range.dispute ?? 'no other replica has confirmed the data'
      answer(new BrokerError('UNAVAILABLE', `Cannot verify a read of range "${id}": ${reason}`), null)
    })
  }
  queries.execute(request, nowMs, verify, reader)
}

/** Records the keys on which a query's result depends: those that it read, and the gaps in which it found none. */
export class RecordingReader implements Reader {
  readonly #below: Reader
  readonly #spans: KeySpan[] = []

  constructor(below: Reader) {
    this.#below = below
  }

  get(key: Uint8Array): Uint8Array | undefined {
    this.#spans.push({ start: Buffer.from(key), end: keyAfter(key) })
    return this.#below.get(key)
  }

  cursor(bounds: Bounds = {}): Cursor {
    return new RecordingCursor(this.#below.cursor(bounds), bounds, this.#spans)
  }

  /** Returns the recorded spans, sorted and disjoint. */
  spans(): KeySpan[] {
    const joined: KeySpan[] = []
    for (const { start, end } of this.#spans.sort((a, b) => compareBytes(a.start, b.start))) {
      if (end !== undefined && compareBytes(start, end) >= 0) continue
      const last = joined.at(-1)
      if (last === undefined || (last.end !== undefined && compareBytes(last.end, start) < 0))
        joined.push({ start, end })
      else if (earlierEnd(last.end, end) === last.end) last.end = end
    }
    return joined
  }
}

class RecordingCursor implements Cursor {
  readonly #below: Cursor
  readonly #start: Uint8Array
  readonly #end: Uint8Array | undefined
  readonly #spans: KeySpan[]
  /** The span that has been read since the last seek. */
  #span: KeySpan | null = null

  constructor(below: Cursor, { start = FIRST_KEY, end }: Bounds, spans: KeySpan[]) {
    this.#below = below
    this.#start = Buffer.from(start)
    this.#end = end && Buffer.from(end)
    this.#spans = spans
  }

  get valid(): boolean {
    return this.#below.valid
  }

  get key(): Uint8Array {
    return this.#below.key
  }

  get value(): Uint8Array {
    return this.#below.value
  }

  seek(key: Uint8Array): boolean {
    this.#begin(laterStart(this.#start, key)!)
    return this.#extend(this.#below.seek(key))
  }

  seekBefore(key?: Uint8Array): boolean {
    const found = this.#below.seekBefore(key)
    const { start } = this.#begin(found ? this.key : this.#start)
    this.#spans.push({ start, end: earlierEnd(this.#end, key && Buffer.from(key)) })
    return found
  }

  next(): boolean {
    if (this.#span === null) this.#begin(this.#start)
    return this.#extend(this.#below.next())
  }

  close(): void {
    this.#below.close()
  }

  #begin(key: Uint8Array): KeySpan {
    const start = Buffer.from(key)
    this.#span = { start, end: start }
    this.#spans.push(this.#span)
    return this.#span
  }

  #extend(found: boolean): boolean {
    this.#span!.end = found ? keyAfter(this.key) : this.#end
    return found
  }
}
