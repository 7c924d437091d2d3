import { compareUtf8 } from '../../../base/collections/top-k.ts'
import type { MatchedInbox, SessionWalk, UnlistedSessions } from '../../../dist/index.ts'

/** The sessions of one topic in a {@link MergedWalk}. */
export interface WalkPart {
  readonly walk: SessionWalk
  /** The sessions that were read, but are not in a slice yet. */
  ahead: readonly MatchedInbox[]
  /** Its sessions in the current slice. */
  slice: readonly MatchedInbox[]
}

/**
 * Walks the sessions of several topics together. Each walk is in the order of the sessions' names, and a slice ends at
 * the same name in all of them. A session therefore gets all its messages in one slice.
 */
export class MergedWalk {
  readonly #parts = new Map<UnlistedSessions, WalkPart>()

  get isDone(): boolean {
    for (const { walk, ahead } of this.#parts.values()) if (!walk.isDone || ahead.length > 0) return false
    return true
  }

  /** Adds a topic's sessions. Call it only before the first slice. */
  add(sessions: UnlistedSessions): WalkPart {
    const part = this.#parts.get(sessions) ?? { walk: sessions.walk(), ahead: [], slice: [] }
    this.#parts.set(sessions, part)
    return part
  }

  /** Sets the `slice` of every part, to at most `limit` sessions. */
  advance(limit: number): void {
    /** Every part has been read up to this name. */
    let end: string | null = null
    for (const part of this.#parts.values()) {
      const { walk, ahead } = part
      if (ahead.length < limit && !walk.isDone) part.ahead = ahead.concat(walk.next(limit - ahead.length))
      if (walk.isDone) continue
      const last = part.ahead.at(-1)?.inbox ?? ''
      if (end === null || compareUtf8(last, end) < 0) end = last
    }
    for (const part of this.#parts.values()) {
      const { ahead } = part
      let count = ahead.length
      while (end !== null && count > 0 && compareUtf8(ahead[count - 1]!.inbox, end) > 0) count--
      part.slice = ahead.slice(0, count)
      part.ahead = ahead.slice(count)
    }
  }

  close(): void {
    for (const { walk } of this.#parts.values()) walk.close()
  }
}
