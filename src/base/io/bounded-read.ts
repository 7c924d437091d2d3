/**
 * Reads whole files and streams up to a limit. The size is also counted while reading, because a pipe has none.
 *
 * A blocking open of a named pipe holds its thread until a writer comes, and four of them stop the thread pool that
 * logins and storage need. Files are therefore opened without blocking, and a pipe is polled for a limited time. A device
 * is refused before it is opened, because opening one can have side effects.
 */
import { accessSync, closeSync, constants, openSync, readSync, type Stats, statSync } from 'node:fs'
import { open, stat } from 'node:fs/promises'
import { devNull } from 'node:os'
import { setTimeout as sleep } from 'node:timers/promises'

const CHUNK_BYTES = 64 * 1024
const NONBLOCKING = constants.O_RDONLY | constants.O_NONBLOCK | constants.O_NOCTTY
const WRITER_MS_MAX = 3_000
const PIPE_MS_MAX = 60_000
/** Maximum time for which pipes may stall the event loop of a running node. */
const STALL_MS_MAX = 250
const POLL_MS = 5
/** The paths of standard input, the terminal and process substitutions. */
const INHERITED = /^\/(dev\/(stdin|tty|fd\/\d+)|proc\/self\/fd\/\d+)$/

/** Maximum size of a file with certificates, keys or revocation lists. The last can be large. */
export const PEM_BYTES_MAX = 64 * 1024 * 1024

/** The deadline of all pipes during a call of {@link withoutStalling}, and otherwise null. */
let stallDeadlineMs: number | null = null

/** Reads a stream to its end. Throws, and destroys the stream, as soon as it exceeds `bytesMax`. */
export async function readBounded(source: AsyncIterable<Uint8Array>, bytesMax: number): Promise<Buffer> {
  const chunks: Uint8Array[] = []
  let total = 0
  for await (const chunk of source) {
    if ((total += chunk.length) > bytesMax) throw tooLarge(bytesMax)
    chunks.push(chunk)
  }
  return Buffer.concat(chunks)
}

/** Reads a file or pipe that the node's configuration names. */
export async function readBoundedFile(path: string, bytesMax: number): Promise<Buffer> {
  return await poll(path, new Reading(await stat(path), bytesMax, PIPE_MS_MAX))
}

/**
 * Reads a file, and refuses a pipe. Use it for a path that is read for every connection, or that comes from the API: it
 * could name one of the process's own pipes.
 */
export async function readRegularFile(path: string, bytesMax: number): Promise<Buffer> {
  const stats = await stat(path)
  requireKind(stats, false)
  return await poll(path, new Reading(stats, bytesMax, 0))
}

/** Reads up to `bytesMax` from the end of a regular file. */
export async function readFileEnd(path: string, bytesMax: number): Promise<Buffer> {
  const stats = await stat(path)
  requireKind(stats, false)
  await using file = await open(path, NONBLOCKING)
  const { buffer, bytesRead } = await file.read({
    buffer: Buffer.alloc(bytesMax),
    position: Math.max(0, stats.size - bytesMax),
  })
  return buffer.subarray(0, bytesRead)
}

/** Like {@link readBoundedFile}, for the start of a process. A running node calls it only {@link withoutStalling}. */
export function readStartupFileSync(path: string, bytesMax: number): Buffer {
  if (stallDeadlineMs === null && INHERITED.test(path)) return readBoundedFileSync(path, bytesMax)
  const waitMs = stallDeadlineMs === null ? PIPE_MS_MAX : Math.max(0, stallDeadlineMs - performance.now())
  return pollSync(path, NONBLOCKING, new Reading(statSync(path), bytesMax, waitMs))
}

/** Reads anything, and waits for it without a limit, as commands usually do. Only the command line may call this. */
export function readBoundedFileSync(path: string, bytesMax: number): Buffer {
  return pollSync(path, constants.O_RDONLY, new Reading(null, bytesMax, Number.POSITIVE_INFINITY))
}

/** Runs synchronous code, whose reads wait for pipes only briefly, and never for a terminal. */
export function withoutStalling<Result>(read: () => Result): Result {
  const outer = stallDeadlineMs
  stallDeadlineMs ??= performance.now() + STALL_MS_MAX
  try {
    return read()
  } finally {
    stallDeadlineMs = outer
  }
}

/** Throws unless the path is a readable file or, if allowed, a pipe. It opens nothing, so a pipe keeps its content. */
export function requireReadable(path: string, { allowsPipe }: { allowsPipe: boolean }): void {
  requireKind(statSync(path), allowsPipe)
  accessSync(path, constants.R_OK)
}

function requireKind(stats: Stats, allowsPipe: boolean): void {
  if (stats.isFile() || (allowsPipe && (stats.isFIFO() || isNullDevice(stats)))) return
  if (stats.isDirectory()) throw Object.assign(new Error('it is a directory'), { code: 'EISDIR' })
  const kind = stats.isFIFO() ? 'a named pipe' : stats.isSocket() ? 'a socket' : 'a device'
  throw new Error(`it is ${kind}, not a regular file`)
}

function isNullDevice(stats: Stats): boolean {
  return stats.isCharacterDevice() && stats.rdev === statSync(devNull).rdev
}

/** The progress of one read, which the synchronous and the asynchronous loop share. */
class Reading {
  readonly buffer: Buffer
  readonly #chunks: Buffer[] = []
  readonly #bytesMax: number
  readonly #waitMs: number
  readonly #isPipe: boolean
  readonly #startMs = performance.now()
  #bytes = 0
  /** A pipe that no writer has opened yet reads like one that has ended. */
  #awaitsWriter: boolean

  /** @param stats null to accept any kind of file */
  constructor(stats: Stats | null, bytesMax: number, waitMs: number) {
    if (stats !== null) requireKind(stats, true)
    if (stats?.isFile() && stats.size > bytesMax) throw tooLarge(bytesMax)
    this.buffer = Buffer.allocUnsafe(stats?.isFile() && stats.size > CHUNK_BYTES ? 16 * CHUNK_BYTES : CHUNK_BYTES)
    this.#bytesMax = bytesMax
    this.#waitMs = waitMs
    this.#isPipe = stats?.isFIFO() ?? false
    this.#awaitsWriter = this.#isPipe
  }

  /**
   * Takes the result of a read into `buffer`. Returns the content at its end, and until then the delay of the next read.
   * @param length null if the read would have blocked
   */
  take(length: number | null): Buffer | number {
    if (length !== 0) this.#awaitsWriter = false
    else if (!this.#awaitsWriter) return Buffer.concat(this.#chunks)
    if (length) {
      if ((this.#bytes += length) > this.#bytesMax) throw tooLarge(this.#bytesMax)
      this.#chunks.push(Buffer.from(this.buffer.subarray(0, length)))
      if (!this.#isPipe) return 0
    }
    const limitMs = this.#awaitsWriter ? Math.min(this.#waitMs, WRITER_MS_MAX) : this.#waitMs
    if (performance.now() - this.#startMs < limitMs) return length ? 0 : POLL_MS
    const problem = this.#awaitsWriter ? 'that no process writes to' : 'whose writer did not finish in time'
    throw new Error(`it is a pipe ${problem}; use a regular file`)
  }
}

async function poll(path: string, reading: Reading): Promise<Buffer> {
  await using file = await open(path, NONBLOCKING)
  for (;;) {
    const next = reading.take(await file.read(reading.buffer).then(({ bytesRead }) => bytesRead, nullIfBlocked))
    if (typeof next !== 'number') return next
    if (next > 0) await sleep(next)
  }
}

function pollSync(path: string, flags: number, reading: Reading): Buffer {
  const descriptor = openSync(path, flags)
  const read = (): number | null => {
    try {
      return readSync(descriptor, reading.buffer)
    } catch (error) {
      return nullIfBlocked(error)
    }
  }
  try {
    for (;;) {
      const next = reading.take(read())
      if (typeof next !== 'number') return next
      if (next > 0) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, next)
    }
  } finally {
    closeSync(descriptor)
  }
}

function nullIfBlocked(error: unknown): null {
  if ((error as NodeJS.ErrnoException).code === 'EAGAIN') return null
  throw error
}

function tooLarge(bytesMax: number): Error {
  return new RangeError(`it is larger than ${bytesMax} bytes`)
}
