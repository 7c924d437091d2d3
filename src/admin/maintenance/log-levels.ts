import { BrokerError } from '../../base/errors.ts'
import { LOG_LEVELS, type LogLevel } from '../../base/logging.ts'
import type { AdminRpc } from '../../rpc/admin-rpc.ts'
import type { ClusterBroadcast, UnreachableNode } from '../../rpc/broadcast.ts'
import type { LeveledLogger } from '../../telemetry/logging.ts'
import type { NodeNames } from '../node-names.ts'

export interface LogLevelList {
  nodes: { node: string; level: LogLevel; configured: LogLevel }[]
  silent: UnreachableNode[]
}

/** A log level change. A null `level` restores the configured level. */
export interface LogLevelChange {
  level: LogLevel | null
  /** The name or id of the node whose log level changes, or null for all nodes. */
  node: string | null
}

export interface LogLevelOptions {
  control: AdminRpc
  broadcast: ClusterBroadcast
  names: NodeNames
  log: LeveledLogger
  configured: LogLevel
  /** Called whenever the log level changes, so that the node can stop generating events that would not be logged. */
  changed(level: LogLevel): void
}

const LOG_LEVEL_REQUEST = 'log-level'

/** Reads and changes the log levels of running nodes. A restart restores the configured level. */
export class LogLevels {
  readonly #options: LogLevelOptions

  constructor(options: LogLevelOptions) {
    this.#options = options
    options.control.handle(LOG_LEVEL_REQUEST, ({ set }) => this.#handleRequest(set))
  }

  list(): Promise<LogLevelList> {
    return this.#request({}, null)
  }

  set({ level, node }: LogLevelChange): Promise<LogLevelList> {
    return this.#request({ set: level }, node)
  }

  async #request(more: { set?: LogLevel | null }, node: string | null): Promise<LogLevelList> {
    const { broadcast, names } = this.#options
    const only = node === null ? null : names.find(node)
    const request = { ask: LOG_LEVEL_REQUEST, ...more }
    const { answers, silent } = await broadcast.request<{ level: LogLevel; configured: LogLevel }>(request, { only })
    const nodes = answers.map(({ node: { id }, answer: { level, configured } }) => ({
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
  #handleRequest(set: unknown): object {
    const { log, configured, changed } = this.#options
    if (set !== undefined) {
      const level = set === null ? configured : LOG_LEVELS.find((each) => each === set)
      if (level === undefined)
        throw new BrokerError(
          'INVALID_ARGUMENT',
          'Cannot change the log level: this node does not support that level; see `flockmq log-level --help`',
        )
      if (level !== log.level) {
        // A log level change is logged as an error, so that it appears in the log at every level.
        log.error({ from: log.level, to: level }, 'Log level changed by an operator')
        log.level = level
        changed(level)
      }
    }
    return { level: log.level, configured }
  }
}
