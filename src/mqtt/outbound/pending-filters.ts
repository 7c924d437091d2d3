import type { Place } from './send-order.ts'

interface Pending {
  /** The unfinished SUBSCRIBEs that name the filter, once for each time that they do. */
  readonly places: Place[]
  /** True if the last of them must confirm it. */
  isDue: boolean
}

/**
 * The filters whose stored subscriptions are marked as pending. All SUBSCRIBEs of a filter share that mark, so it is
 * cleared only when the last of them is finished.
 */
export class PendingFilters {
  readonly #filters = new Map<string, Pending>()

  add(filter: string, place: Place): void {
    const known = this.#filters.get(filter)
    if (known === undefined) this.#filters.set(filter, { places: [place], isDue: false })
    else known.places.push(place)
  }

  placesOf(filter: string): number {
    return this.#filters.get(filter)?.places.length ?? 0
  }

  confirmWhenFinished(filter: string): void {
    const known = this.#filters.get(filter)
    if (known !== undefined) known.isDue = true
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
