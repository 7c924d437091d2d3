/**
 * A hole is damage that the engine remembers after the damaged bytes are gone. Within it, a stored record is valid, but
 * an absence is not. A hole ends where its keys are deleted, or when its only key is written.
 *
 *     HOLES_KEY -> JSON { holes: [{ family, reason, key?, start?, end? }], sources: [string] }, with keys in base64
 */
import { compareStarts, earlierEnd, equalKeys, keyAfter, laterStart, overlaps, subtract, within } from '../bytes.ts'
import type { Damage } from '../damage.ts'
import type { Bounds, Cursor, Family } from '../engine.ts'

export const HOLES_KEY = Buffer.from('holes')

/** From this number of holes on, a deletion no longer splits one in two. */
const SPLIT_HOLES_MAX = 1_024
/** A deleteRange cannot have an open end, so one that reaches this key counts as open. */
const LAST_KEY = Buffer.alloc(8, 0xff)
const KEY_FIELDS = new Set(['key', 'start', 'end'])

export class Holes {
  /** In key order. The array is replaced on each change, so a cursor can keep it. */
  list: readonly Damage[] = []
  #sources: string[] = []
  #changed = false

  constructor(stored?: Uint8Array) {
    if (stored === undefined) return
    const revive = (name: string, value: string) => (KEY_FIELDS.has(name) ? Buffer.from(value, 'base64') : value)
    const parsed = JSON.parse(Buffer.from(stored).toString(), revive) as { holes: Damage[]; sources: string[] }
    this.list = parsed.holes
    this.#sources = parsed.sources
  }

  /** @param source identifies damaged bytes that stay on disk, so that finding them again does not reopen the hole */
  add(damage: Damage, source?: string): void {
    if (source !== undefined && this.#sources.includes(source)) return
    if (source !== undefined) this.#sources.push(source)
    this.#set([...this.list, damage])
  }

  at(family: Family, key: Uint8Array): Damage | undefined {
    for (const hole of this.list) if (hole.family === family && within(key, hole)) return hole
    return undefined
  }

  overlapping(family: Family, bounds: Bounds): Damage[] {
    return this.list.filter((hole) => hole.family === family && overlaps(hole, bounds))
  }

  onPut(family: Family, key: Uint8Array): void {
    const isFilled = (hole: Damage) => hole.family === family && hole.key !== undefined && equalKeys(hole.key, key)
    if (this.list.some(isFilled)) this.#set(this.list.filter((hole) => !isFilled(hole)))
  }

  onDelete(family: Family, start: Uint8Array, end: Uint8Array = keyAfter(start)): void {
    if (Buffer.compare(start, end) >= 0) return
    // The keys are copied, because they may be views of a reused buffer.
    const deleted = { start: Buffer.from(start), end: LAST_KEY.compare(end) <= 0 ? undefined : Buffer.from(end) }
    for (const hole of this.overlapping(family, deleted)) {
      const rest = subtract(hole, [deleted]).filter((part) => part.end?.length !== 0)
      if (rest.length > 1 && this.list.length >= SPLIT_HOLES_MAX) continue
      const parts = rest.map((part) => ({ family, reason: hole.reason, ...part }))
      this.#set([...this.list.filter((other) => other !== hole), ...parts])
    }
  }

  /** Returns the new value of HOLES_KEY, or null if it has not changed since the last call. */
  takeChange(): Buffer | null {
    if (!this.#changed) return null
    this.#changed = false
    return this.encode()
  }

  encode(): Buffer {
    const text = (bytes: Uint8Array | undefined) => bytes && Buffer.from(bytes).toString('base64')
    const holes = this.list.map(({ family, reason, key, start, end }) => {
      return { family, reason, key: text(key), start: text(start), end: text(end) }
    })
    return Buffer.from(JSON.stringify({ holes, sources: this.#sources }))
  }

  #set(list: Damage[]): void {
    this.list = list.sort(compareStarts)
    this.#changed = true
  }
}

/** The holes that a cursor may cross, and the function that it calls for each, which may throw. */
export interface HoleWatch {
  holes(): readonly Damage[]
  meet(damage: Damage): void
}

/** Reports the holes that the moves of another cursor cross. After a move has thrown, `next` throws until a seek. */
export class HoleCursor implements Cursor {
  readonly #inner: Cursor
  readonly #family: Family
  readonly #bounds: Bounds
  readonly #watch: HoleWatch
  #isFresh = true
  #failure: unknown = null
  #lastMet: Damage[] = []

  constructor(inner: Cursor, family: Family, bounds: Bounds, watch: HoleWatch) {
    this.#inner = inner
    this.#family = family
    this.#bounds = bounds
    this.#watch = watch
  }

  get valid(): boolean {
    return this.#failure === null && this.#inner.valid
  }

  get key(): Uint8Array {
    return this.#inner.key
  }

  get value(): Uint8Array {
    return this.#inner.value
  }

  seek(key: Uint8Array): boolean {
    return this.#reposition(() => {
      const valid = this.#inner.seek(key)
      if (this.#watch.holes().length > 0) this.#cross(key, valid ? this.key : undefined)
    })
  }

  seekBefore(key?: Uint8Array): boolean {
    return this.#reposition(() => {
      const valid = this.#inner.seekBefore(key)
      if (this.#watch.holes().length > 0) this.#cross(valid ? keyAfter(this.key) : undefined, key)
    })
  }

  next(): boolean {
    if (this.#failure !== null) throw this.#failure
    const from = this.#inner.valid ? this.key : undefined
    const moves = this.#isFresh || from !== undefined
    this.#isFresh = false
    try {
      const valid = this.#inner.next()
      if (moves && this.#watch.holes().length > 0) this.#cross(from && keyAfter(from), valid ? this.key : undefined)
      return valid
    } catch (error) {
      this.#failure = error
      throw error
    }
  }

  close(): void {
    this.#inner.close()
  }

  /** Reports a hole that the current move has entered, before that move is complete. */
  meetEarly(hole: Damage): void {
    if (this.#lastMet.includes(hole)) return
    this.#watch.meet(hole)
    this.#lastMet.push(hole)
  }

  #reposition(move: () => void): boolean {
    this.#isFresh = false
    this.#failure = null
    if (this.#lastMet.length > 0) this.#lastMet = []
    try {
      move()
    } catch (error) {
      this.#failure = error
      throw error
    }
    return this.#inner.valid
  }

  #cross(from: Uint8Array | undefined, to: Uint8Array | undefined): void {
    const gap = { start: laterStart(this.#bounds.start, from), end: earlierEnd(this.#bounds.end, to) }
    if (!overlaps(gap, gap)) return
    const crossed = this.#watch.holes().filter((hole) => hole.family === this.#family && overlaps(hole, gap))
    for (const hole of crossed) if (!this.#lastMet.includes(hole)) this.#watch.meet(hole)
    this.#lastMet = crossed
  }
}
