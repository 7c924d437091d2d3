/** Predicts when space will be short on one node, from the growth of its stored data. It is pure. */
import type { EngineStats } from '../../kv/engine/engine.ts'
import { PRESSURE_LIMITS, requiredBytes, SHORT_RESERVES } from '../../kv/store/health/admission.ts'

export const SAMPLE_MS = 10_000
/** The growth is averaged over this time. */
const WINDOW_MS = 3_600_000
/** A shorter time would take a burst for a trend. */
const WINDOW_MS_MIN = 60_000
/** A later time is no forecast. */
const HORIZON_SECONDS = 365 * 86_400

/** The bytes of a node's messages, without the engine's overhead and without deleted data, which come and go. */
export interface StoredData {
  queues: number
  retained: number
  streams: number
}

export class SpaceForecast {
  /** The growth since the first sample, at each sample of the window. */
  readonly #grown: (StoredData & { atMs: number })[] = []
  #last: { data: StoredData; replicas: string | null } | null = null

  /**
   * @param replicas identifies the node's replicas, or is null while they are being counted. What comes or goes with a
   * replica is no growth.
   */
  add(data: StoredData, replicas: string | null, atMs: number): void {
    const { queues = 0, retained = 0, streams = 0 } = this.#grown.at(-1) ?? {}
    const before = replicas !== null && replicas === this.#last?.replicas ? this.#last.data : data
    this.#last = { data, replicas }
    this.#grown.push({
      queues: queues + data.queues - before.queues,
      retained: retained + data.retained - before.retained,
      streams: streams + data.streams - before.streams,
      atMs,
    })
    while (atMs - this.#grown[0]!.atMs > WINDOW_MS) this.#grown.shift()
  }

  /** Returns the seconds until space is short, 0 if it is, or null if the data grows too slowly or not at all. */
  secondsLeft(
    disk: Pick<EngineStats, 'freeBytes' | 'diskBytes' | 'compactionBytes' | 'queueCompactionBytesMax'>,
  ): number | null {
    const { compactionBytes: headroom, queueCompactionBytesMax = Number.POSITIVE_INFINITY } = disk
    const isShort = ({ queues, retained, streams }: StoredData): boolean => {
      // A compaction copies all retained messages, and the queues up to the engine's limit.
      const copied = retained + Math.min(queues, Math.max(0, queueCompactionBytesMax - (headroom ?? 0)))
      const compactionBytes = headroom === undefined ? 0 : Math.max(0, headroom + copied)
      const needed = requiredBytes({ ...disk, compactionBytes }, PRESSURE_LIMITS, SHORT_RESERVES)
      return disk.freeBytes - queues - retained - streams < needed
    }
    if (isShort({ queues: 0, retained: 0, streams: 0 })) return 0
    const [first, last] = [this.#grown[0], this.#grown.at(-1)]
    if (first === undefined || last!.atMs - first.atMs < WINDOW_MS_MIN) return null
    const isShortAfter = (seconds: number): boolean => {
      const windows = (1_000 * seconds) / (last!.atMs - first.atMs)
      const grown = (kind: keyof StoredData): number => windows * (last![kind] - first[kind])
      return isShort({ queues: grown('queues'), retained: grown('retained'), streams: grown('streams') })
    }
    if (!isShortAfter(HORIZON_SECONDS)) return null
    let [early, late] = [0, HORIZON_SECONDS]
    while (late - early > 1) {
      const middle = Math.floor((early + late) / 2)
      if (isShortAfter(middle)) late = middle
      else early = middle
    }
    // More digits would only change what the node gossips.
    return Number(late.toPrecision(2))
  }
}
