import type { FilterProgress } from '../../inbox/index.ts'
import type { Place } from './send-order.ts'

/** The progress of a filter whose retained messages are all sent. No topic contains a wildcard. */
export const ALL_TOPICS = '#'

/** Maximum SUBSCRIBEs of one filter whose places are stored. The messages of later ones are retransmitted like new ones. */
const RUNS_MAX = 64

interface Pending {
  /** The unfinished SUBSCRIBEs that name the filter, once for each time that they do. */
  readonly places: Place[]
  /** The SUBSCRIBEs that may get retained messages at QoS 1 or 2, also finished ones. */
  reading: Place[]
  /** True if the last of the places must confirm it. */
  isDue: boolean
  /** The latest retained message that the session's queue has delivered. `false` after one has failed to enter it. */
  last?: { place: Place; topic: string } | false
  /** The serial number of the first SUBSCRIBE whose QoS 0 messages the next connection need not send again. */
  qos0Since: number
  /** The highest topic whose retained message that SUBSCRIBE or a later one has sent at QoS 0. Null if that is unknown. */
  qos0UpTo: string | null
}

/**
 * The filters whose stored subscriptions are marked as pending. All SUBSCRIBEs of a filter share that mark, so it is
 * cleared only when the last of them is finished.
 */
export class PendingFilters {
  readonly #filters = new Map<string, Pending>()

  add(filter: string, place: Place): void {
    const known = this.#filters.get(filter)
    if (known === undefined)
      this.#filters.set(filter, { places: [place], reading: [], isDue: false, qos0Since: 0, qos0UpTo: '' })
    else known.places.push(place)
  }

  placesOf(filter: string): number {
    return this.#filters.get(filter)?.places.length ?? 0
  }

  confirmWhenFinished(filter: string): void {
    const known = this.#filters.get(filter)
    if (known !== undefined) known.isDue = true
  }

  willRead(filter: string, place: Place): void {
    const known = this.#filters.get(filter)
    if (known !== undefined) known.reading = [...known.reading.filter(({ isFinished }) => !isFinished), place]
  }

  /**
   * Reports that a SUBSCRIBE gets all retained messages, also those that earlier ones have sent at QoS 0. Call it before
   * the SUBSCRIBE is stored, because the connection may end before the SUBACK.
   */
  beginRead(filter: string, { serial }: Place): void {
    const known = this.#filters.get(filter)
    if (known === undefined || serial <= known.qos0Since) return
    known.qos0Since = serial
    known.qos0UpTo = ''
  }

  /** Reports an UNSUBSCRIBE, after which a SUBSCRIBE with Retain Handling 1 gets all retained messages too. */
  willUnsubscribe(filter: string): void {
    const known = this.#filters.get(filter)
    if (known === undefined) return
    known.qos0Since = Math.max(known.qos0Since, known.places.at(-1)!.serial + 1)
    known.qos0UpTo = ''
  }

  sent(filter: string, place: Place, topic: string): void {
    const known = this.#filters.get(filter)
    if (known !== undefined && known.last !== false) known.last = { place, topic }
  }

  /** @param topic null for the retained messages of an earlier connection that has not stored its progress */
  sentAtQos0(filter: string, place: Place, topic: string | null): void {
    const known = this.#filters.get(filter)
    if (known === undefined || known.qos0UpTo === null || place.serial < known.qos0Since) return
    if (topic === null || !isUpTo(topic, known.qos0UpTo)) known.qos0UpTo = topic
  }

  /** Reports that a retained message will follow later ones, so that no topic marks the progress. */
  deferred(filter: string): void {
    const known = this.#filters.get(filter)
    if (known !== undefined) known.last = false
  }

  /** Returns what the next connection needs to continue where this one ends. */
  progress(filters: Iterable<string> = this.#filters.keys()): FilterProgress[] {
    return [...filters].flatMap((filter) => {
      const known = this.#filters.get(filter)
      if (known === undefined) return []
      const { places, reading, last, qos0UpTo } = known
      const runs = [...new Set(places)]
        .filter(({ lastSequence }) => lastSequence > 0)
        .slice(0, RUNS_MAX)
        .map(({ earlierUpTo, lastSequence }) => ({ earlierUpTo: earlierUpTo ?? 0, lastSequence }))
      if (reading.length > 0 && reading.every(({ isFinished }) => isFinished))
        return { filter, runs, sentUpTo: ALL_TOPICS }
      const progress: FilterProgress = { filter, runs }
      if (reading.length > 0 && qos0UpTo !== null) progress.qos0SentUpTo = qos0UpTo
      else if (runs.length === 0) return []
      if (last && last.place === reading.findLast(({ isFinished }) => !isFinished)) progress.sentUpTo = last.topic
      return progress
    })
  }

  /** Leaves the stored subscription pending, so that the next connection completes it. */
  abandon(filter: string): void {
    this.#filters.delete(filter)
  }

  /** Returns the filters to confirm now. */
  finish(place: Place): string[] {
    return place.filters.filter((filter) => {
      const known = this.#filters.get(filter)
      if (!known?.places.includes(place)) return false
      known.places.splice(known.places.indexOf(place), 1)
      return known.places.length === 0 && this.#filters.delete(filter) && known.isDue
    })
  }
}

/** Compares topics as the retained store sorts them: level by level, by their bytes. */
export function isUpTo(topic: string, last: string | undefined): boolean {
  const keyOf = (name: string) => Buffer.from(name.replaceAll('/', '\0'))
  return last !== undefined && keyOf(topic).compare(keyOf(last)) <= 0
}
