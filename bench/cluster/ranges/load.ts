import { randomBytes } from 'node:crypto'
import type { RoutedClient } from '../../../src/kv/client/routed-client.ts'
import type { CountPage, CountQuery, Put } from './records.ts'

export type Client = RoutedClient<Put, number, CountQuery, CountPage>

export interface LoadOptions {
  /** Mutations per second, evenly spaced. 0 means a closed loop. */
  rate: number
  inFlight: number
  valueBytes: number
  /** Write each key only once, with a counter, so that {@link Load.audit} can detect losses and duplicates. */
  once: boolean
  /** Number of ranges, which {@link Load.recovered} tracks separately. */
  parts: number
  /** Number of keys to choose from, unless `once` is set. */
  keys: number
  /** Write every key once in order, and then stop. */
  fill: boolean
}

export interface Measured {
  count: number
  failed: number
  perSecond: number
  p50: number
  p99: number
  max: number
}

export interface Audit {
  acknowledged: number
  /** Acknowledged mutations that are missing. */
  lost: number
  /** Mutations that were applied more than once. */
  doubled: number
  /** Keys that exist but were never written. */
  unknown: number
}

const KEY_BYTES = 16
const TICK_MS = 1
const PAGE = 5_000
/** A mutation fails after this long, which exceeds every simulated outage. */
const DEADLINE_MS = 60_000

const UNKNOWN = 0
const ACKNOWLEDGED = 1

/** Generates mutations from one client, and records their rate, latency and outcome. */
export class Load {
  readonly #client: Client
  #options: LoadOptions | null = null
  #timer: NodeJS.Timeout | undefined
  #startMs = 0
  #sent = 0
  #inFlight = 0
  #ended = false
  #drained: (() => void) | null = null
  /** The outcome of each mutation with `once`, by key number. */
  #outcomes = new Uint8Array(1 << 16)
  #numbers = 0
  /** It covers the mutations before number `end`. Once that is set, `pending` of them have not completed. */
  #measuring: { latencies: number[]; failed: number; beganMs: number; end: number; pending: number } | null = null
  /** The time of the injected failure. `#gaps` holds each range's recovery time. */
  #markMs = Number.POSITIVE_INFINITY
  #gaps: (number | null)[] = []
  #whenRecovered: (() => void) | null = null

  constructor(client: Client) {
    this.#client = client
  }

  begin(options: LoadOptions): void {
    this.#options = options
    this.#startMs = performance.now()
    this.#sent = 0
    this.#ended = false
    this.#numbers = 0
    this.#outcomes.fill(UNKNOWN)
    this.#timer = setInterval(() => this.#fill(), TICK_MS)
    this.#fill()
  }

  /** Starts a measurement. At a fixed rate, latency counts from the scheduled send time. */
  measuring(): void {
    this.#measuring = {
      latencies: [],
      failed: 0,
      beganMs: performance.now(),
      end: Number.POSITIVE_INFINITY,
      pending: 0,
    }
  }

  /** Ends a measurement. Its latency includes the mutations that are due by now, so this waits for them. */
  async measured(): Promise<Measured> {
    const measuring = this.#measuring!
    const seconds = (performance.now() - measuring.beganMs) / 1_000
    const count = measuring.latencies.length
    const due = ((performance.now() - this.#startMs) * this.#options!.rate) / 1_000
    measuring.end = Math.max(this.#sent, Math.floor(due))
    measuring.pending = this.#inFlight + measuring.end - this.#sent
    while (measuring.pending > 0 && !(this.#ended && this.#inFlight === 0)) {
      await new Promise((resolve) => setTimeout(resolve, TICK_MS))
    }
    this.#measuring = null
    const { latencies, failed } = measuring
    latencies.sort((a, b) => a - b)
    const at = (share: number) => Number((latencies[Math.floor((latencies.length - 1) * share)] ?? 0).toFixed(2))
    return { count, failed, perSecond: count / seconds, p50: at(0.5), p99: at(0.99), max: at(1) }
  }

  async measure(ms: number): Promise<Measured> {
    this.measuring()
    await new Promise((resolve) => setTimeout(resolve, ms))
    return this.measured()
  }

  /** Resolves when the last key of a `fill` load has been acknowledged. */
  async filled(): Promise<void> {
    if (!this.#ended || this.#inFlight > 0) await new Promise<void>((resolve) => (this.#drained = resolve))
  }

  /** Records that a failure is being injected now. */
  mark(): void {
    this.#markMs = performance.now()
    this.#gaps = Array.from({ length: this.#options!.parts }, () => null)
  }

  /**
   * Waits until every range has acknowledged a mutation sent after {@link mark}, and returns the longest recovery time.
   */
  async recovered(): Promise<number> {
    if (this.#gaps.includes(null)) await new Promise<void>((resolve) => (this.#whenRecovered = resolve))
    return Math.max(...(this.#gaps as number[]))
  }

  /** Stops sending, and resolves when no mutation is in flight. */
  async end(): Promise<void> {
    this.#ended = true
    clearInterval(this.#timer)
    if (this.#inFlight > 0) await new Promise<void>((resolve) => (this.#drained = resolve))
  }

  /** Compares the stored keys with the acknowledged mutations. */
  async audit(): Promise<Audit> {
    const counts = new Uint8Array(this.#numbers)
    let unknown = 0
    for (let first = 0; first < 256; first++) {
      for (let start: Uint8Array | null = Uint8Array.of(first); start !== null && start[0] === first;) {
        const page = await this.#client.query(start, { start, limit: PAGE }, { deadlineMs: DEADLINE_MS })
        for (const [key, count] of page.found) {
          const number = numberOf(key)
          if (key[0] !== first || key[1] !== 0) continue
          if (number < this.#numbers) counts[number] = count
          else unknown++
        }
        start = page.next
      }
    }
    const audit: Audit = { acknowledged: 0, lost: 0, doubled: 0, unknown }
    for (let number = 0; number < this.#numbers; number++) {
      const acknowledged = this.#outcomes[number] === ACKNOWLEDGED
      if (acknowledged) audit.acknowledged++
      if (acknowledged && counts[number] === 0) audit.lost++
      if (counts[number]! > 1) audit.doubled++
    }
    return audit
  }

  #fill(): void {
    const { rate, inFlight } = this.#options!
    const due = rate === 0 ? Number.POSITIVE_INFINITY : ((performance.now() - this.#startMs) * rate) / 1_000
    while (!this.#ended && this.#sent < due && this.#inFlight < inFlight) this.#send()
  }

  #send(): void {
    const { once, parts, rate, valueBytes, keys, fill } = this.#options!
    const nowMs = performance.now()
    const intendedMs = rate === 0 ? nowMs : this.#startMs + (this.#sent * 1_000) / rate
    const ordinal = this.#sent++
    const number = once || fill ? this.#numbers++ : Math.floor(Math.random() * keys)
    if (fill && number >= keys) {
      this.#ended = true
      return
    }
    const key = fill ? orderedKey(number, keys) : keyOf(number)
    if (once && number >= this.#outcomes.length) this.#grow()
    const value = noiseOf(number, valueBytes)
    this.#inFlight++
    const done = (error: Error | null) => {
      this.#inFlight--
      const doneMs = performance.now()
      if (error === null) {
        if (once) this.#outcomes[number] = ACKNOWLEDGED
        if (nowMs >= this.#markMs) this.#onRangeRecovered(Math.floor((key[0]! * parts) / 256), doneMs)
      }
      if (this.#measuring !== null && ordinal < this.#measuring.end) {
        this.#measuring.pending--
        this.#measuring.latencies.push(doneMs - intendedMs)
        if (error !== null) this.#measuring.failed++
      }
      if (this.#inFlight === 0 && this.#ended) this.#drained?.()
      else if (rate === 0) this.#fill()
    }
    this.#client.mutateWith(key, { key, value, once }, done, { deadlineMs: DEADLINE_MS })
  }

  #onRangeRecovered(part: number, nowMs: number): void {
    if (this.#gaps[part] !== null) return
    this.#gaps[part] = nowMs - this.#markMs
    if (!this.#gaps.includes(null)) this.#whenRecovered?.()
  }

  #grow(): void {
    const grown = new Uint8Array(this.#outcomes.length * 2).fill(UNKNOWN)
    grown.set(this.#outcomes)
    this.#outcomes = grown
  }
}

/** Incompressible bytes for the values. */
const NOISE = randomBytes(1 << 20)

function noiseOf(number: number, bytes: number): Uint8Array {
  const at = Math.imul(number, 0x9e3779b1) & (NOISE.length / 2 - 1)
  return new Uint8Array(NOISE.buffer, NOISE.byteOffset + at, bytes)
}

/** Returns the key for a number. Consecutive numbers are spread over all ranges. */
function keyOf(number: number): Uint8Array {
  const key = Buffer.allocUnsafe(KEY_BYTES).fill(0)
  key[0] = Math.imul(number, 0x9e3779b1) >>> 24
  key.writeUInt32BE(number, 4)
  return key
}

/** Returns ascending keys that cover the whole key space and never collide with those of {@link keyOf}. */
function orderedKey(number: number, keys: number): Uint8Array {
  const key = new Uint8Array(KEY_BYTES)
  key[0] = Math.floor((number * 256) / keys)
  key[1] = 1
  new DataView(key.buffer).setUint32(4, number)
  return key
}

function numberOf(key: Uint8Array): number {
  return new DataView(key.buffer, key.byteOffset, key.byteLength).getUint32(4)
}
