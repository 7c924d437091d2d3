import { editDistance } from '../io/libraries.ts'

/**
 * Returns the candidate that is the fewest edits away, if it is close enough to be a typing error. An edit adds, removes or
 * replaces a letter, or swaps two. Letter case is ignored.
 */
export function nearest(
  word: string,
  candidates: readonly string[],
  editsMax = Math.max(2, Math.floor(word.length / 3)),
): string | null {
  let best: string | null = null
  let bestEdits = editsMax + 1
  for (const candidate of candidates) {
    // The distance is at least the difference in length, so a long word costs no comparison.
    if (Math.abs(word.length - candidate.length) >= bestEdits) continue
    const { steps } = editDistance()(word.toLowerCase(), candidate.toLowerCase())
    if (steps < bestEdits && steps < candidate.length) [best, bestEdits] = [candidate, steps]
  }
  return best
}
