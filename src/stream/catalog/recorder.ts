import { BrokerError } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { MatchedStream } from '../../dist/index.ts'
import { topicMatches } from '../../domain/topic.ts'
import type { StreamStore } from '../contract.ts'
import { AppendQueue } from './append-queue.ts'
import type { StreamChanges } from './changes.ts'
import type { LocalCopy } from './local-copy.ts'
import type { StreamRepairer } from './repairer.ts'

/** What this node has sent to one stream. */
export interface RecordingCounts {
  recorded: number
  /** Messages that the tenant's quota kept out. */
  overQuota: number
  /** Messages whose write failed. */
  failed: number
}

interface RecorderParts {
  store: Pick<StreamStore, 'append' | 'rangeOf'>
  clock: Clock
  log: Logger
}

/** Minimum interval between checks of one stream's doubtful routes. */
const CHECK_MS = 1_000

/** The router's access to the streams that a topic matches. */
export class StreamRecorder {
  readonly appends: AppendQueue
  readonly #parts: RecorderParts
  readonly #copy: LocalCopy
  readonly #changes: StreamChanges
  readonly #repairer: StreamRepairer
  /** By stream id. */
  readonly #counts = new Map<string, RecordingCounts>()
  /** The ids of the streams whose routes were checked recently. */
  readonly #checked = new Set<string>()

  constructor(parts: RecorderParts, copy: LocalCopy, changes: StreamChanges, repairer: StreamRepairer) {
    this.appends = new AppendQueue(parts.store)
    this.#parts = parts
    this.#copy = copy
    this.#changes = changes
    this.#repairer = repairer
    copy.watch((changed) => {
      for (const { id } of changed) if (copy.byId(id) === undefined) this.#counts.delete(id)
    })
  }

  /**
   * Whether a matched stream must record the message. It is false only if the routes are known to be obsolete. Routes
   * that are newer than this node's copy of the catalog are trusted.
   */
  records(matched: MatchedStream, topic: string): boolean {
    const record = this.#copy.byId(matched.id)
    if (record === undefined) {
      this.#check(matched)
      return !this.#copy.tombstones.has(matched.id)
    }
    if (matched.version >= record.version || record.state !== 'recording') return true
    this.#check(matched)
    // This node's route table may not have the route of a new filter yet.
    return record.filters.some((filter) => topicMatches(filter, topic))
  }

  /**
   * Decides a publish whose partition was absent. Returns null only if the stream has been deleted. Otherwise it repairs
   * the stream and returns an error. Appending again instead could reorder the publisher's messages.
   */
  async absent(matched: MatchedStream): Promise<Error | null> {
    if (this.#copy.tombstones.has(matched.id)) return null
    const message = `Cannot record a message in stream "${matched.name}": its partition is missing; try again`
    try {
      return (await this.#repairer.repair(matched)) ? new BrokerError('UNAVAILABLE', message) : null
    } catch (cause) {
      return new BrokerError('UNAVAILABLE', message, { cause })
    }
  }

  countsOf(id: string): RecordingCounts {
    let counts = this.#counts.get(id)
    if (counts === undefined) this.#counts.set(id, (counts = { recorded: 0, overQuota: 0, failed: 0 }))
    return counts
  }

  /** Returns the ids of the streams that have failed to record a message. */
  failing(): string[] {
    const ids: string[] = []
    for (const [id, { overQuota, failed }] of this.#counts) if (overQuota + failed > 0) ids.push(id)
    return ids
  }

  #check(matched: MatchedStream): void {
    const { clock, log } = this.#parts
    const { id, name: stream, tenant } = matched
    if (this.#checked.has(id)) return
    this.#checked.add(id)
    void this.#changes
      .removeIfStale(matched)
      .catch((err: unknown) => log.debug({ err, stream, tenant }, 'Cannot remove the obsolete routes of a stream'))
      .then(() => clock.after(CHECK_MS, () => this.#checked.delete(id)))
  }
}
