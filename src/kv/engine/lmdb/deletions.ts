/**
 * LMDB deletes a range key by key, and all other writes wait meanwhile. A large deleteRange therefore deletes only its
 * first keys in its own transaction, and stores the rest as a *pending deletion*. Readers skip the keys of pending
 * deletions, and the storage thread removes them in short transactions between other writes.
 *
 *     DELETIONS_KEY -> { family index u8 | start length u32 | end length u32 | start | end }, little endian
 */
import { compareBytes, keyAfter, within } from '../bytes.ts'
import { viewOf } from '../disk/layout.ts'
import type { Tree } from './tree.ts'

export const DELETIONS_KEY = Buffer.from('deletions')

export interface Deletion {
  family: number
  start: Uint8Array
  end: Uint8Array
}

/** Maximum number of pending deletions, which every read checks. Further ranges are deleted in their own transaction. */
const PENDING_MAX = 64
/** The number of keys that are collected and deleted at a time. A range with fewer keys never becomes pending. */
const KEYS_PER_STEP = 250
/** A transaction stops deleting ranges after this many keys, or after this time if it has to read from the disk. */
const TRANSACTION_KEYS_MAX = 10_000
const TRANSACTION_MS_MAX = 50
const HEADER_BYTES = 9

/** Executes the range deletions of one LMDB write transaction. */
export class RangeDeleter {
  readonly #tree: (family: number) => Tree
  readonly #pending: Deletion[]
  readonly #deadlineMs = performance.now() + TRANSACTION_MS_MAX
  #changed = false
  #keysLeft = TRANSACTION_KEYS_MAX

  constructor(tree: (family: number) => Tree, stored: Uint8Array | undefined) {
    this.#tree = tree
    this.#pending = decodeDeletions(stored)
  }

  /** Returns the new value of DELETIONS_KEY, or null if it is unchanged. An empty value means that none is pending. */
  end(): Buffer | null {
    if (!this.#changed) return null
    return encodeDeletions(this.#pending)
  }

  delete(deletion: Deletion): void {
    const rest = this.#run(deletion, this.#pending.length < PENDING_MAX)
    if (rest !== null) this.#defer(rest)
  }

  /** Takes a key out of the pending deletions, because it is about to be written. */
  exempt(family: number, key: Uint8Array): void {
    for (let found = deletionAt(this.#pending, family, key); found; found = deletionAt(this.#pending, family, key)) {
      this.#pending.splice(this.#pending.indexOf(found), 1)
      // A snapshot is installed in key order, so the part before the key is usually short.
      this.#defer({ ...found, start: keyAfter(key) })
      const rest = this.#run({ ...found, end: key }, this.#pending.length < PENDING_MAX)
      if (rest !== null) this.#defer(rest)
    }
  }

  /** Continues the pending deletions, oldest first, until the transaction has done its share. */
  advance(): void {
    this.#changed = true
    do {
      const rest = this.#run(this.#pending[0]!, true)
      if (rest === null) this.#pending.shift()
      else this.#pending[0] = rest
    } while (this.#pending.length > 0 && !this.#isSpent())
  }

  #defer({ family, start, end }: Deletion): void {
    // The keys may be views of the buffer that the next group overwrites.
    this.#pending.push({ family, start: Buffer.from(start), end: Buffer.from(end) })
    this.#changed = true
  }

  /** Deletes keys of a range. Returns the remaining part, or null if all are deleted. */
  #run({ family, start, end }: Deletion, mayStop: boolean): Deletion | null {
    const tree = this.#tree(family)
    for (let from = start; compareBytes(from, end) < 0;) {
      const { deleted, rest } = tree.deleteFirst({ start: from, end }, KEYS_PER_STEP)
      this.#keysLeft -= deleted
      if (rest === null) break
      from = rest
      if (mayStop && this.#isSpent()) return { family, start: from, end }
    }
    return null
  }

  #isSpent(): boolean {
    return this.#keysLeft <= 0 || performance.now() >= this.#deadlineMs
  }
}

/** Returns a deletion that covers the key, if there is one. */
export function deletionAt(deletions: readonly Deletion[], family: number, key: Uint8Array): Deletion | undefined {
  for (const deletion of deletions) if (deletion.family === family && within(key, deletion)) return deletion
  return undefined
}

export function encodeDeletions(deletions: readonly Deletion[]): Buffer {
  return Buffer.concat(
    deletions.flatMap(({ family, start, end }) => {
      const header = Buffer.alloc(HEADER_BYTES)
      header.writeUInt8(family)
      header.writeUInt32LE(start.length, 1)
      header.writeUInt32LE(end.length, 5)
      return [header, start, end]
    }),
  )
}

export function decodeDeletions(bytes: Uint8Array | undefined): Deletion[] {
  const deletions: Deletion[] = []
  if (bytes === undefined) return deletions
  const view = viewOf(bytes)
  for (let at = 0; at < bytes.length;) {
    const family = view.getUint8(at)
    const startAt = at + HEADER_BYTES
    const endAt = startAt + view.getUint32(at + 1, true)
    at = endAt + view.getUint32(at + 5, true)
    deletions.push({ family, start: bytes.subarray(startAt, endAt), end: bytes.subarray(endAt, at) })
  }
  return deletions
}
