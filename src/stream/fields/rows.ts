/** The results of a query of fields. Times are ISO 8601 in the query's time zone. */

/** Objects, arrays and numbers that a double would change are given as their JSON text. Null is a missing value. */
export type FieldValue = number | string | boolean | null

/** One message. */
export interface ValueRow {
  time: string
  topic: string
  values: readonly FieldValue[]
}

/** The messages of one topic in one interval. `time` is the start of the interval. */
export interface IntervalRow {
  time: string
  topic: string
  messages: number
  fields: readonly FieldStatistics[]
}

export type FieldRow = ValueRow | IntervalRow

/** Each message is in one of `count`, `missing` and `invalid`. The other members are null if there was no number. */
export interface FieldStatistics {
  count: number
  min: number | null
  mean: number | null
  max: number | null
  last: number | null
  missing: number
  invalid: number
  /** With steps, for how long the field had a value. */
  heldMs?: number
}

/** Why a query left out messages: the retention deleted the oldest while it ran, or a recovery had lost them. */
export type Gap = 'expired' | 'lost'

/** A field's counts over all rows. */
export interface FieldTotals {
  name: string
  missing: number
  invalid: number
  truncated: number
}
