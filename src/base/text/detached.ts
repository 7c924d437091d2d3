/** V8 copies a shorter substring, and represents one of this length or more as a slice of its source. */
const SLICED_LENGTH_MIN = 13

/** Copies a substring, which would otherwise keep its whole source in memory. Joining two parts makes a copy. */
export function detached(text: string): string {
  return text.length < SLICED_LENGTH_MIN ? text : [text.slice(0, 1), text.slice(1)].join('')
}
