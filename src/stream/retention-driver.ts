import type { Logger } from '../base/logging.ts'
import { BackgroundTask } from '../base/scheduling/background-task.ts'
import type { Clock } from '../base/time/clock.ts'
import type { StreamRepairer } from './catalog/repairer.ts'
import type { StreamRef } from './contract.ts'
import type { StreamObserver } from './observer.ts'
import { mutate, type StreamRanges } from './ranges.ts'
import { areMarksExpired, hasUncountedMarks, isOverRetention, isTombstoneExpired } from './store/retention.ts'
import { type Head, OFFSET_MAX, type PartitionName, partitionName, streamOf } from './store/schema.ts'

const POLL_MS = 1_000
/** The delay before segments that have just expired are deleted. */
const SOON_MS = 50
/** Maximum segments of one partition that are deleted before other partitions get a turn. */
const DROPS_MAX = 32
/** Maximum partitions that are cleaned at a time. Each has one command in flight. */
const RUNNING_MAX = 8

export interface RetentionParts {
  ranges: StreamRanges
  observer: StreamObserver
  repairer: Pick<StreamRepairer, 'check' | 'isOutdated'>
  /** Returns the ids of the ranges that this node leads. */
  led(): ReadonlySet<string>
  clock: Clock
  log: Logger
}

/**
 * Expires the partitions whose heads this node leads, and deletes their expired segments, in whichever range they are.
 * Every command is idempotent, so the next poll or the next leader repeats what failed. It also starts the repair of
 * outdated partitions. No timer runs while all partitions are empty and up to date.
 */
export class RetentionDriver {
  readonly #parts: RetentionParts
  readonly #polls: BackgroundTask
  /** The partitions with work to do, in order of arrival. */
  readonly #waiting = new Set<PartitionName>()
  readonly #running = new Set<PartitionName>()

  constructor(parts: RetentionParts) {
    this.#parts = parts
    this.#polls = new BackgroundTask(parts.clock, () => this.#poll())
    parts.observer.onHead = (head, leader) => {
      this.#polls.hurry(leader && head.dropFrom < head.dropTo ? SOON_MS : POLL_MS)
    }
    this.catalogChanged([])
  }

  /** Makes the next poll compare the heads of these streams with the catalog. */
  catalogChanged(streams: readonly StreamRef[]): void {
    const { heads, unchecked } = this.#parts.observer
    const names = streams.flatMap((stream) =>
      Array.from({ length: stream.partitions }, (_, at) => partitionName(stream, at)),
    )
    for (const name of names) if (heads.has(name)) unchecked.add(name)
    if (unchecked.size > 0) this.#polls.hurry(POLL_MS)
  }

  stop(): void {
    this.#polls.stop()
  }

  #poll(): number | null {
    const { observer, clock } = this.#parts
    const led = this.#parts.led()
    const nowMs = clock.now()
    this.#repairOutdated(led)
    for (const name of observer.expiring.due(nowMs)) {
      const { range, head } = observer.heads.get(name)!
      if (!led.has(range)) continue
      const hasWork = head.dropFrom < head.dropTo || isOverRetention(head, nowMs) || isTombstoneExpired(head, nowMs)
      const hasMarkWork = areMarksExpired(head, nowMs) || hasUncountedMarks(head)
      if ((hasWork || hasMarkWork) && !this.#running.has(name)) this.#waiting.add(name)
    }
    this.#startWaiting()
    return observer.expiring.size > 0 || observer.unchecked.size > 0 ? POLL_MS : null
  }

  /** An outdated head stays unchecked. That includes those of followers, because this node may lead them later. */
  #repairOutdated(led: ReadonlySet<string>): void {
    const { observer, repairer } = this.#parts
    for (const name of observer.unchecked) {
      const { id } = streamOf(name)
      const local = observer.heads.get(name)
      if (local === undefined || local.head.removedMs > 0 || !repairer.isOutdated(id, local.head.version))
        observer.unchecked.delete(name)
      else if (led.has(local.range)) repairer.check(id, local.head.version)
    }
  }

  #startWaiting(): void {
    for (const name of this.#waiting) {
      if (this.#polls.isStopped || this.#running.size >= RUNNING_MAX) return
      this.#waiting.delete(name)
      const head = this.#parts.observer.heads.get(name)?.head
      if (head === undefined) continue
      this.#running.add(name)
      void this.#clean(name, head)
        .catch((err: unknown) => {
          this.#parts.log.debug({ ...streamOf(name), err }, 'Cannot delete expired stream segments: retrying')
        })
        .then(() => {
          this.#running.delete(name)
          this.#startWaiting()
        })
    }
  }

  async #clean(name: PartitionName, head: Head): Promise<void> {
    const { ranges } = this.#parts
    const { dropFrom, dropTo } = head
    if (hasUncountedMarks(head)) await mutate(ranges, { type: 'countMarks', name })
    if (dropFrom === dropTo) return void (await mutate(ranges, { type: 'expire', name }))
    const end = head.removedMs > 0 ? OFFSET_MAX : dropTo
    let segment = dropFrom
    // Reporting to the head also applies its retention.
    for (let count = 0; count < DROPS_MAX && segment < dropTo && !this.#polls.isStopped; count++) {
      segment = await mutate(ranges, { type: 'drop', name, segment, end })
    }
    await mutate(ranges, { type: 'dropped', name, segment })
  }
}
