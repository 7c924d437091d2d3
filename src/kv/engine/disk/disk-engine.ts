import type { HealthReason } from '../../../cluster/health.ts'
import type { GroupCommit } from './group-commit.ts'

/** The base class of the RocksDB and LMDB storage engines. Both write to disk through a {@link GroupCommit}. */
export abstract class DiskEngine {
  readonly persistent = true
  protected abstract readonly commit: GroupCommit
  #closing: Promise<void> | null = null

  /**
   * Runs `work` while no write is in flight, so that all its reads and cursors see the database as of the last written
   * batch. `work` must be synchronous.
   */
  between<Result>(work: () => Result): Promise<Result> {
    return this.commit.between(work)
  }

  durable(): number {
    return this.commit.durable
  }

  /** Returns the problems that currently block writes. */
  health(): HealthReason[] {
    return this.commit.health()
  }

  close(): Promise<void> {
    this.#closing ??= this.closeOnce()
    return this.#closing
  }

  protected abstract closeOnce(): Promise<void>
}
