/**
 * The end of a queue's state, since 0.5.0. Each field is an f64:
 *
 *     limitsAtMs | gapsTo | the fields of `ExpiryState` (optional)
 */

export interface Upkeep {
  /** The limits reflect the changes of settings and users up to this time. See `limit-review.ts`. */
  limitsAtMs: number
  /** Unsent entries up to this sequence number may have been deleted, although they are above `droppedTo`. */
  gapsTo: number
  /** Null if no entry expires. */
  expiry: ExpiryState | null
}

/** What a queue knows about its expiring entries. See `queue-expiry.ts`. */
export interface ExpiryState {
  /** The next pass begins at the sequence number `from`, and would find nothing before `dueMs`. */
  from: number
  dueMs: number
  /** No pass begins before this time. */
  pausedUntilMs: number
  /** The sequence number at which the current pass continues, or 0 if there is none. */
  cursor: number
  /** The latest expiry time of any entry. */
  latestMs: number
  /** From this sequence number on, the entries expire in the order of the queue. */
  sortedFrom: number
}

const EXPIRY_FIELDS = [
  'from',
  'dueMs',
  'pausedUntilMs',
  'cursor',
  'latestMs',
  'sortedFrom',
] as const satisfies readonly (keyof ExpiryState)[]

export const UPKEEP_BYTES = 16
export const UPKEEP_BYTES_MAX = UPKEEP_BYTES + 8 * EXPIRY_FIELDS.length

/** Returns the number of bytes written. */
export function writeUpkeep(view: DataView, at: number, { limitsAtMs, gapsTo, expiry }: Upkeep): number {
  view.setFloat64(at, limitsAtMs)
  view.setFloat64(at + 8, gapsTo)
  if (expiry === null) return UPKEEP_BYTES
  for (let i = 0; i < EXPIRY_FIELDS.length; i++) view.setFloat64(at + UPKEEP_BYTES + 8 * i, expiry[EXPIRY_FIELDS[i]!])
  return UPKEEP_BYTES_MAX
}

export function readUpkeep(view: DataView, at: number, length: number): Upkeep {
  const upkeep: Upkeep = { limitsAtMs: view.getFloat64(at), gapsTo: view.getFloat64(at + 8), expiry: null }
  if (length === UPKEEP_BYTES) return upkeep
  const expiry = (upkeep.expiry = {} as ExpiryState)
  for (let i = 0; i < EXPIRY_FIELDS.length; i++) expiry[EXPIRY_FIELDS[i]!] = view.getFloat64(at + UPKEEP_BYTES + 8 * i)
  return upkeep
}
