import { BrokerError } from '../../../base/errors.ts'
import { equalKeys, keyAfter } from '../../engine/bytes.ts'
import { VERIFY } from '../../engine/damage.ts'
import { rowsOf } from '../../engine/scan.ts'
import { afterPrefix, appliedKey, descriptorKey, encodeApplied, encodeDescriptor, markKey } from '../../range/schema.ts'
import { entryKey, stateKey } from '../replica/raft-schema.ts'
import type { ScrubbedReplica, ScrubContext } from './scrub-context.ts'

const STEP_ENTRIES_MAX = 1_024
const STEP_BYTES_MAX = 512 * 1024

/**
 * Reads a replica's Raft log and metadata from the disk, and compares them with its memory. A running replica rarely
 * reads them, so their damage would otherwise show only at a restart, which may be that of all nodes.
 */
export class Audit {
  /** When the last complete audit began, on the monotonic clock. */
  passedMs = Number.NEGATIVE_INFINITY
  readonly #replica: ScrubbedReplica
  readonly #context: ScrubContext
  readonly #damaged: (reason: string) => void
  readonly #openedIndex: number
  #running: { beganMs: number; next: number; last: number } | null = null
  #closed = false

  constructor(replica: ScrubbedReplica, context: ScrubContext, damaged: (reason: string) => void) {
    this.#replica = replica
    this.#context = context
    this.#damaged = damaged
    this.#openedIndex = replica.range.applied.index
  }

  /** Begins or continues an audit. */
  step(): void {
    const { clock, scrubBudget } = this.#context
    const startMs = clock.monotonic()
    // An entry is on the disk no later than its results, and is committed, so it is never replaced.
    const running = (this.#running ??= { beganMs: startMs, next: 0, last: this.#replica.persistedAppliedIndex })
    let bytes = 0
    const isIntact = this.#guard(() => (bytes = this.#readLog(running)))
    if (!isIntact || running.next > running.last) {
      this.checkMetadata()
      this.passedMs = running.beganMs
      this.#running = null
    }
    scrubBudget.spend(startMs, bytes)
  }

  checkMetadata(): void {
    const { batches } = this.#context
    const check = () => !this.#closed && this.#guard(() => this.#readMetadata())
    // Values can be compared only while all results are stored. With lazy results, that may be only right after a batch.
    if (check() && batches.pending) batches.writeBatch.onPersisted.push(check)
  }

  close(): void {
    this.#closed = true
  }

  #guard(read: () => void): boolean {
    try {
      read()
      return true
    } catch (error) {
      if (!(error instanceof BrokerError) || error.code === 'CLOSED') throw error
      this.#damaged(`its log or metadata is damaged: ${error.message}`)
      return false
    }
  }

  /** Returns the bytes read. */
  #readLog(running: { next: number; last: number }): number {
    const { log } = this.#replica.group
    const { id } = this.#replica.range.latest
    running.next = Math.max(running.next, log.firstStoredIndex)
    const end = Math.min(running.last + 1, running.next + STEP_ENTRIES_MAX)
    if (running.next >= end) return 0
    const bounds = { start: entryKey(id, running.next), end: entryKey(id, end) }
    let bytes = 0
    for (const { key, value } of rowsOf(this.#context.engine.cursor('raft', bounds, VERIFY))) {
      if (!log.matches(running.next, key, value)) break
      bytes += value.length
      if (++running.next === end || bytes >= STEP_BYTES_MAX) return bytes
    }
    throw differs(`log entry ${running.next}`)
  }

  #readMetadata(): void {
    const { range, persistedAppliedIndex } = this.#replica
    const { engine, batches } = this.#context
    const { service, id } = range.latest
    const stored = new Map<string, Uint8Array>()
    const read = (start: Uint8Array, end: Uint8Array | undefined) => {
      for (const { key, value } of rowsOf(engine.cursor('meta', { start, end }, VERIFY)))
        stored.set(nameOf(key), Buffer.from(value))
    }
    read(appliedKey(service, id), afterPrefix(markKey(service, id, '')))
    // A scan of all cached responses would step over a tombstone for each recent log entry.
    for (const [first, last] of range.streams.responseKeys()) read(first, keyAfter(last))
    const hardState = engine.get('raft', stateKey(id), VERIFY)
    // The records of a new range may not be written yet.
    if (persistedAppliedIndex === this.#openedIndex && (batches.writing || batches.pending)) return
    if (hardState === undefined) throw differs('the Raft state')
    const expect = (what: string, key: Uint8Array, value: Uint8Array) => {
      const found = stored.get(nameOf(key))
      if (found === undefined || (range.settled && !equalKeys(found, value))) throw differs(what)
    }
    expect('the descriptor', descriptorKey(service, id), encodeDescriptor(range.latest))
    expect('the applied index', appliedKey(service, id), encodeApplied(range.applied))
    if (range.settled) for (const { key, value } of range.streams.marks()) expect('a sequence number', key, value)
  }
}

function nameOf(key: Uint8Array): string {
  return Buffer.from(key).toString('latin1')
}

function differs(what: string): BrokerError {
  return new BrokerError('STORAGE_FAILED', `${what} is missing or changed`)
}
