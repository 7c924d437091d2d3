/** The sequence numbers of one publisher's stored messages. Every number below `floor` counts as stored. */
export interface Marks {
  floor: number
  /** In ascending order. */
  seen: number[]
}

/** The numbers kept for a publisher that reports no floor, and for one that does: a client has at most 65,535 in flight. */
const SEEN_MAX = { withoutFloor: 1_024, withFloor: 65_535 }

/** Numbers arrive nearly in order, so the search starts at the end. */
export function isMarked({ floor, seen }: Marks, number: number): boolean {
  return number < floor || seen.findLast((each) => each <= number) === number
}

/** Adds a number, and raises the floor to the lowest number that the publisher may resend, or that is kept. */
export function mark(marks: Marks, { number, floor }: { number: number; floor?: number | undefined }): void {
  const { seen } = marks
  seen.splice(seen.findLastIndex((each) => each <= number) + 1, 0, number)
  const kept = floor === undefined ? SEEN_MAX.withoutFloor : SEEN_MAX.withFloor
  marks.floor = Math.max(marks.floor, floor ?? 0, seen.length > kept ? seen[seen.length - kept]! : 0)
  let below = 0
  while (below < seen.length && seen[below]! < marks.floor) below++
  if (below > 0) seen.splice(0, below)
}
