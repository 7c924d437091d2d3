import type { Static } from '@sinclair/typebox'
import type { LogLevel } from '../../base/logging.ts'
import type { NodeNames } from '../../cluster/node-names.ts'
import type { NodeId } from '../../domain/ids.ts'
import type { BroadcastResult } from '../../rpc/index.ts'
import type { LeveledLogger } from '../../telemetry/logging.ts'
import type { LEVELS } from './schemas.ts'

export type NodeLogLevel = Omit<LogLevelList['nodes'][number], 'node'>

export type LogLevelList = Static<typeof LEVELS>

/** A log level change. A null `level` restores the configured level. */
export interface LogLevelChange {
  level: LogLevel | null
  /** The name or id of the node whose log level changes, or null for all nodes. */
  node: string | null
}

export interface LogLevelOptions {
  nodes: {
    updateLogLevels(level: LogLevel | null | undefined, only: NodeId | null): Promise<BroadcastResult<NodeLogLevel>>
  }
  names: NodeNames
  log: LeveledLogger
  configured: LogLevel
  /** Called whenever the log level changes, so that the node can stop generating events that would not be logged. */
  changed(level: LogLevel): void
}

/** Reads and changes the log levels of running nodes. A restart restores the configured level. */
export class LogLevels {
  #options: LogLevelOptions

  constructor(options: LogLevelOptions) {
    this.#options = options
  }

  list(): Promise<LogLevelList> {
    return this.#request(undefined, null)
  }

  set({ level, node }: LogLevelChange): Promise<LogLevelList> {
    return this.#request(level, node)
  }

  /**
   * Sets this node's configured log level and switches to it. This cancels any level that an operator has set at run
   * time.
   */
  configure(configured: LogLevel): void {
    this.#options = { ...this.#options, configured }
    this.updateLocal(null)
  }

  async #request(set: LogLevel | null | undefined, node: string | null): Promise<LogLevelList> {
    const { names } = this.#options
    const only = node === null ? null : names.find(node)
    const { answers, silent } = await this.#options.nodes.updateLogLevels(set, only)
    // Leave worker processes out of the result, because each has the log level of its parent node.
    const nodes = answers
      .filter(({ node }) => node.parent === undefined)
      .map(({ node: { id }, answer: { level, configured } }) => ({
        node: names.of(id),
        level,
        configured,
      }))
    return { nodes: nodes.sort((a, b) => (a.node < b.node ? -1 : 1)), silent }
  }

  /**
   * Changes or reads this node's log level.
   * @param set the new level, null for the configured one, or undefined to only read it
   */
  updateLocal(set: LogLevel | null | undefined): NodeLogLevel {
    const { log, configured, changed } = this.#options
    if (set !== undefined) {
      const level = set ?? configured
      if (level !== log.level) {
        // A log level change is logged as an error, so that it appears in the log at every level.
        log.error({ from: log.level, to: level }, 'Log level changed by an operator')
        log.level = level
        changed(level)
      }
    }
    return { level: log.level as LogLevel, configured }
  }
}
