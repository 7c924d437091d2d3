import { closeSync, fsyncSync, openSync, readFileSync, renameSync, writeSync } from 'node:fs'
import { open } from 'node:fs/promises'
import { dirname } from 'node:path'
import { BrokerError } from '../../../base/errors.ts'
import { syncDirectory } from '../../../base/io/sync-directory.ts'
import { jsonFields } from '../../../base/text/json.ts'
import { type Address, type ClusterId, type ClusterIdentity, isAddress, type Persistent } from '../core/index.ts'

const FORMAT = 1

/** The membership state that must survive a restart. */
export interface SavedState extends Persistent {
  clusterName: string
  /** True if the node has left its cluster permanently. Its id must not be used again. */
  left: boolean
  /** The detected IP address at which another host has reached this node. Only a hint. */
  reachedIp?: string
}

/**
 * Stores the membership state in a small JSON file. Each write goes to a temporary file that is then renamed, so a
 * crash leaves either the old or the new state. A new cluster id is written synchronously, and other changes in the
 * background.
 */
export class StateFile {
  readonly #path: string
  #version = 0
  #writing: Promise<void> = Promise.resolve()

  constructor(path: string) {
    this.#path = path
  }

  /**
   * Reads the saved membership state. Returns null if the file does not exist. Throws if it is unreadable, so that the
   * cluster id is never lost silently.
   */
  read(): SavedState | null {
    let text: string
    try {
      text = readFileSync(this.#path, 'utf8')
    } catch (cause) {
      if ((cause as NodeJS.ErrnoException).code === 'ENOENT') return null
      throw new BrokerError('STORAGE_FAILED', `Cannot read "${this.#path}": ${(cause as Error).message}`, { cause })
    }
    const state = parseState(text)
    if (state !== null) return state
    throw new BrokerError(
      'STORAGE_FAILED',
      `Cannot use "${this.#path}": it is damaged or from a newer version; restore it, or start with an empty data directory`,
    )
  }

  /** Writes the membership state to its file, synchronously and durably. */
  writeNow(state: SavedState): void {
    this.#version++
    const file = `${this.#path}.now`
    try {
      const handle = openSync(file, 'w', 0o600)
      try {
        writeSync(handle, textOf(state))
        fsyncSync(handle)
      } finally {
        closeSync(handle)
      }
      renameSync(file, this.#path)
      syncDirectory(dirname(this.#path))
    } catch (cause) {
      throw new BrokerError('STORAGE_FAILED', `Cannot write "${this.#path}": ${(cause as Error).message}`, { cause })
    }
  }

  /**
   * Writes the membership state to its file in the background. Writes happen in order, and one that has been superseded
   * is skipped.
   */
  writeInBackground(state: SavedState, failed: (error: Error) => void): void {
    const version = ++this.#version
    this.#writing = this.#writing.then(() => this.#writeBehind(state, version)).catch(failed)
  }

  /** Resolves when all background writes have finished. */
  async settled(): Promise<void> {
    await this.#writing
  }

  async #writeBehind(state: SavedState, version: number): Promise<void> {
    if (version !== this.#version) return
    const file = `${this.#path}.soon`
    const handle = await open(file, 'w', 0o600)
    try {
      await handle.writeFile(textOf(state))
      await handle.sync()
    } finally {
      await handle.close()
    }
    // Discard this background write if a synchronous write has saved a newer membership state meanwhile. Renaming the
    // temporary file would overwrite that newer state.
    if (version === this.#version) renameSync(file, this.#path)
  }
}

function textOf(state: SavedState): string {
  const { clusterName, incarnation, cluster, peers, left, reachedIp } = state
  return `${JSON.stringify({ format: FORMAT, clusterName, incarnation, cluster, peers, left, reachedIp }, null, 2)}\n`
}

function parseState(text: string): SavedState | null {
  const content = jsonFields(text)
  if (content.format !== FORMAT) return null
  const { clusterName, incarnation, peers, left, reachedIp } = content
  const cluster = parseCluster(content.cluster)
  if (typeof clusterName !== 'string' || clusterName === '' || cluster === undefined) return null
  if (!Number.isSafeInteger(incarnation) || (incarnation as number) < 0 || !Array.isArray(peers)) return null
  const known = peers.filter((peer): peer is Address => typeof peer === 'string' && isAddress(peer))
  return {
    clusterName,
    incarnation: incarnation as number,
    cluster,
    peers: known,
    left: left === true,
    ...(typeof reachedIp === 'string' && { reachedIp }),
  }
}

/** Parses the cluster identity from the state file. Returns undefined if it is invalid. */
function parseCluster(content: unknown): ClusterIdentity | null | undefined {
  if (content === null) return null
  const { id, formedAtMs, lonely, founding, claimed, restored } = (content ?? {}) as { [key: string]: unknown }
  if (typeof id !== 'string' || id === '' || !Number.isSafeInteger(formedAtMs)) return undefined
  const cluster = { id: id as ClusterId, formedAtMs: formedAtMs as number, ...(restored === true && { restored }) }
  const { by, name } = (claimed ?? {}) as { [key: string]: unknown }
  const claim = typeof by === 'string' && typeof name === 'string' && { claimed: { by: by as Address, name } }
  return { ...cluster, lonely: lonely === true, founding: founding === true, ...claim }
}
