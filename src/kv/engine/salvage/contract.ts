/**
 * Copies what can be read from a damaged database into a healthy one. The files are parsed here, so no native code sees
 * them, and a record is copied only if its checksum matches.
 */
import type { Family } from '../engine.ts'

/** Keys whose latest state is unknown. Both bounds are inclusive, and an absent one is unlimited. */
export interface Loss {
  family: Family
  first?: Uint8Array | undefined
  last?: Uint8Array | undefined
}

export interface CopyFindings {
  /** Reports a fault of a file. If it costs data, one of the other methods is called too. */
  damaged(file: string, problem: string): void
  lost(loss: Loss): void
  /** Reports keys of which some may have been deleted, although they were copied. */
  undeleted(loss: Loss): void
  /** Reports that writes to any key may be lost. */
  unknown(reason: string): void
}

/** Returns the family that a record belongs to, judging by its shape, or null. */
export type Classifier = (key: Uint8Array, value: Uint8Array) => Family | null
