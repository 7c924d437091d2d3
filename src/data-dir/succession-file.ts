import { readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Logger } from '../base/logging.ts'
import type { NodeId } from '../domain/ids.ts'

/** What a node remembers from joining its cluster until it has no namesake left to replace. */
export interface Succession {
  /** The namesakes that have responded to this node. They are other nodes, and are never replaced. */
  twins: NodeId[]
  /** The namesake whose decommission this node has requested. */
  requested: NodeId | null
}

export interface SuccessionStore {
  /** Null unless this node has yet to replace a namesake, or to find that it has none. */
  readonly current: Succession | null
  save(succession: Succession | null): void
}

const FILE = 'succession.json'

/** Keeps a replacement going across restarts. If the file is lost or damaged, the node replaces no other. */
export class SuccessionFile implements SuccessionStore {
  current: Succession | null
  readonly #path: string
  readonly #log: Logger

  constructor(dataPath: string, log: Logger) {
    this.#path = join(dataPath, FILE)
    this.#log = log
    this.current = read(this.#path)
  }

  save(succession: Succession | null): void {
    this.current = succession
    try {
      if (succession === null) return rmSync(this.#path, { force: true })
      writeFileSync(`${this.#path}.tmp`, JSON.stringify(succession), { mode: 0o600, flush: true })
      renameSync(`${this.#path}.tmp`, this.#path)
    } catch (error) {
      this.#log.warn({ err: error, path: this.#path }, 'Cannot save the progress of replacing a node')
    }
  }
}

function read(path: string): Succession | null {
  try {
    const { twins, requested } = JSON.parse(readFileSync(path, 'utf8'))
    return Array.isArray(twins) && (requested === null || typeof requested === 'string') ? { twins, requested } : null
  } catch {
    return null
  }
}
