import { LAZY_KEY_SPACE_NAMES } from '../key-spaces.ts'

/** The column families of the storage engine. Do not reorder them: the disk format depends on the positions. */
export const FAMILIES = ['raft', 'meta', 'dist', 'inbox', 'retain', 'cluster', ...LAZY_KEY_SPACE_NAMES] as const
export type Family = (typeof FAMILIES)[number]

/** A key range with an inclusive start and an exclusive end. An undefined bound is unlimited. */
export interface Bounds {
  start?: Uint8Array | undefined
  end?: Uint8Array | undefined
}

/** The keys that a cursor reads. */
export interface CursorBounds extends Bounds {
  /** Promises that every key is valid UTF-8, which lets an engine read them faster. */
  hasTextKeys?: boolean | undefined
  /** Reads no row before the caller moves to it. Reading ahead would step over each deleted key that the caller skips. */
  noReadAhead?: boolean | undefined
}
