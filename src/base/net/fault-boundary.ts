/**
 * Limits the cost of a bug to the connection or request that met it. Any peer can reach the code that runs before a
 * login, so an exception there must not end the process.
 *
 * A boundary covers only the calls that pass through it. It does not follow timers and promises, as `AsyncLocalStorage`
 * would, because a connection also starts shared work, such as a Raft proposal, whose failure must not be hidden.
 */
import type { EventEmitter } from 'node:events'
import { InvariantError } from '../assert.ts'
import { setBounded } from '../collections/bounded-map.ts'
import type { Logger } from '../logging.ts'

/** Maximum distinct bugs whose occurrences are counted for one logger. */
const BUGS_MAX = 100

const occurrences = new WeakMap<Logger, Map<string, number>>()

/** Ends the process after a broken invariant, from a place where a library or a promise would catch an exception. */
export function endIfInvariant(error: unknown): void {
  if (!(error instanceof InvariantError)) return
  queueMicrotask(() => {
    throw error
  })
}

/** Logs a bug at its 1st, 2nd, 4th, 8th occurrence and so on, because a peer can repeat it at will. */
export function logBug(log: Logger, fields: object, error: unknown): void {
  endIfInvariant(error)
  const counts = occurrences.getOrInsert(log, new Map<string, number>())
  // The message can quote the peer's input, so the place of the throw identifies the bug.
  const place = /^ +at .*/m.exec((error instanceof Error && error.stack) || '')?.[0] ?? ''
  const count = (counts.get(place) ?? 0) + 1
  setBounded(counts, place, count, BUGS_MAX)
  if (Number.isInteger(Math.log2(count)))
    log.error({ err: error, ...fields, count }, 'Internal error in a connection or request: please report this bug')
}

/** Logs an exception that its caller survives. A broken invariant is thrown again, and ends the process. */
export function containBug(log: Logger, fields: object, error: unknown): void {
  if (error instanceof InvariantError) throw error
  logBug(log, fields, error)
}

/** Catches the exceptions of one connection or request, logs them and closes it. */
export class FaultBoundary {
  readonly #log: Logger
  readonly #fields: object
  /** Null once the boundary is lifted. */
  #close: (() => void) | null

  /** @param close may be called more than once */
  constructor(log: Logger, fields: object, close: () => void) {
    this.#log = log
    this.#fields = fields
    this.#close = close
  }

  /** Handles an exception or a rejection. */
  contain(error: unknown): void {
    if (this.#close === null) throw error
    containBug(this.#log, this.#fields, error)
    this.#close()
  }

  /** Returns the result of `work`, or undefined if it has thrown. */
  run<Result>(work: () => Result): Result | undefined {
    try {
      return work()
    } catch (error) {
      this.contain(error)
      return undefined
    }
  }

  /** Covers all listeners of an emitter, including those of Node.js and of libraries, unless a boundary already does. */
  cover(emitter: EventEmitter): void {
    if (Object.hasOwn(emitter, 'emit')) return
    const { emit } = emitter
    const covered: EventEmitter['emit'] = (...event) => {
      if (this.#close === null) emitter.emit = emit
      return this.run(() => emit.apply(emitter, event)) ?? true
    }
    // V8 would allocate a function literal that is assigned to a property in the old generation, with the connection.
    emitter.emit = covered
  }

  /** Lets all further exceptions pass, because the connection now works on shared state. */
  lift(): void {
    this.#close = null
  }
}

type Closable = EventEmitter & { destroy(): void }

/** Puts a boundary around each event of a server, and around the sockets, sessions, streams or requests that it passes. */
export function coverServer(server: EventEmitter, log: Logger, fields: object): void {
  const { emit } = server
  server.emit = (...event) => {
    const parts = event.filter((each): each is Closable => typeof each?.destroy === 'function')
    if (parts.length === 0) return emit.apply(server, event)
    const boundary = new FaultBoundary(log, fields, () => {
      for (const part of parts) part.destroy()
    })
    for (const part of parts) boundary.cover(part)
    return boundary.run(() => emit.apply(server, event)) ?? true
  }
}
