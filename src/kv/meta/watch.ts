import type { MetaChange, MetaQuery, MetaQueryResult } from './contract.ts'
import { recordsStart } from './schema.ts'
import { difference, MetaState } from './state.ts'

/** The size in bytes that is requested for each page of the cluster metadata. */
const PAGE_BYTES = 256 * 1024

/**
 * Keeps a copy of the cluster metadata current on a node that has no Raft replica of it. It fetches one revision of the
 * metadata page by page, and then polls for a newer revision. It does no I/O: the caller periodically sends the query
 * from {@link next} and passes back the response.
 */
export class MetaWatch {
  #state = new MetaState()
  /** The pages received so far of the cluster metadata snapshot that is being fetched. */
  #pages: MetaChange[] = []
  #revision: number | null = null
  #from: Uint8Array | null = null
  readonly #start: Uint8Array

  /** @param start the first key to copy */
  constructor(start: Uint8Array = recordsStart) {
    this.#start = start
  }

  get state(): MetaState {
    return this.#state
  }

  /**
   * True if more pages of the cluster metadata snapshot remain. The driver should then send the next query immediately.
   */
  get busy(): boolean {
    return this.#from !== null
  }

  next(): MetaQuery {
    const known = this.#state.revision === 0 ? null : this.#state.revision
    return {
      type: 'snapshot',
      from: this.#from ?? this.#start,
      bytesMax: PAGE_BYTES,
      unless: this.#from === null ? known : null,
    }
  }

  /**
   * Handles the response to a cluster metadata query. Returns the snapshot's contents once its last page has arrived,
   * and an empty array before that.
   */
  handleResponse(answer: MetaQueryResult): MetaChange[] {
    if (answer.type !== 'page') return []
    // All pages of the cluster metadata must come from one revision, which must not be older than the local copy.
    // Otherwise discard the pages and start again. This can happen when the responding replica lags behind the one
    // queried before.
    if (answer.revision < this.#state.revision || (this.#from !== null && answer.revision !== this.#revision)) {
      this.#begin()
      return []
    }
    this.#revision = answer.revision
    this.#pages.push(...answer.changes)
    this.#from = answer.next
    if (answer.next !== null) return []
    const state = new MetaState()
    state.revision = answer.revision
    for (const change of this.#pages) state.apply(change)
    const changes = difference(this.#state, state)
    this.#state = state
    this.#begin()
    return changes
  }

  #begin(): void {
    this.#pages = []
    this.#revision = null
    this.#from = null
  }
}
