import type { Logger } from '../../base/logging.ts'
import type { Stream, StreamStore } from '../contract.ts'
import type { StreamChanges } from './changes.ts'
import type { LocalCopy } from './local-copy.ts'
import { keyOf } from './records.ts'

interface RepairerParts {
  store: Pick<StreamStore, 'repair'>
  log: Logger
}

type StreamName = Pick<Stream, 'tenant' | 'name' | 'id'>

/** Configures a stream's partitions again after `flockmq recover` lost them, or their latest retention. */
export class StreamRepairer {
  readonly #parts: RepairerParts
  readonly #copy: LocalCopy
  readonly #changes: StreamChanges
  /** The repairs in flight, by stream id. */
  readonly #running = new Map<string, Promise<boolean>>()

  constructor(parts: RepairerParts, copy: LocalCopy, changes: StreamChanges) {
    this.#parts = parts
    this.#copy = copy
    this.#changes = changes
  }

  /** Repairs a stream. Returns false if the metadata's leader confirms that it has been deleted. */
  repair(stream: StreamName): Promise<boolean> {
    return this.#running.getOrInsertComputed(stream.id, () =>
      this.#repair(stream).finally(() => this.#running.delete(stream.id)),
    )
  }

  /** Whether the stream is recording, and `version`, which a partition has, is older. An absent partition has 0. */
  isOutdated(id: string, version: number): boolean {
    const record = this.#copy.byId(id)
    return record?.state === 'recording' && version < record.version
  }

  /** Starts a repair if a partition's version of the stream is outdated. */
  check(id: string, version: number): void {
    const record = this.#copy.byId(id)
    if (record === undefined || !this.isOutdated(id, version)) return
    this.repair(record).catch((err: unknown) => {
      this.#parts.log.debug({ err, stream: record.name, tenant: record.tenant }, 'Cannot repair a stream yet')
    })
  }

  async #repair(stream: StreamName): Promise<boolean> {
    const record = await this.#changes.read(keyOf(stream))
    if (record?.id !== stream.id) return false
    await this.#parts.store.repair(this.#copy.streamOf(record))
    this.#parts.log.warn(
      { stream: record.name, tenant: record.tenant },
      'Stream partition was missing or outdated, as after a recovery: configured it again',
    )
    return true
  }
}
