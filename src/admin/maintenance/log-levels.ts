import { BrokerError } from '../../base/errors.ts'
import { LOG_LEVELS, type LogLevel } from '../../base/logging.ts'
import type { Control } from '../../rpc/admin-rpc.ts'
import type { Everywhere, SilentNode } from '../../rpc/broadcast.ts'
import type { LeveledLogger } from '../../telemetry/logging.ts'
import type { Names } from '../node-names.ts'

export interface LogLevelList {
  nodes: { node: string; level: LogLevel; configured: LogLevel }[]
  silent: SilentNode[]
}

/** What is to be written from now on; null: as configured. */
export interface LogLevelWish {
  level: LogLevel | null
  /** Name or id; null: all nodes. */
  node: string | null
}

export interface LogLevelOptions {
  control: Control
  everywhere: Everywhere
  names: Names
  log: LeveledLogger
  configured: LogLevel
  /** Told at each change, so that what the log leaves out is not made either. */
  changed(level: LogLevel): void
}

const ASK_LEVEL = 'log-level'

/** How much nodes write to their logs: changed while they run, and as configured again after a restart. */
export class LogLevels {
  readonly #options: LogLevelOptions

  constructor(options: LogLevelOptions) {
    this.#options = options
    options.control.handle(ASK_LEVEL, ({ set }) => this.#obey(set))
  }

  list(): Promise<LogLevelList> {
    return this.#ask({}, null)
  }

  set({ level, node }: LogLevelWish): Promise<LogLevelList> {
    return this.#ask({ set: level }, node)
  }

  async #ask(more: { set?: LogLevel | null }, node: string | null): Promise<LogLevelList> {
    const { everywhere, names } = this.#options
    const only = node === null ? null : names.find(node)
    const question = { ask: ASK_LEVEL, ...more }
    const { answers, silent } = await everywhere.ask<{ level: LogLevel; configured: LogLevel }>(question, { only })
    const nodes = answers.map(({ node: { id }, answer: { level, configured } }) => ({
      node: names.of(id),
      level,
      configured,
    }))
    return { nodes: nodes.sort((a, b) => (a.node < b.node ? -1 : 1)), silent }
  }

  /** @param set undefined: it is only asked for */
  #obey(set: unknown): object {
    const { log, configured, changed } = this.#options
    if (set !== undefined) {
      const level = set === null ? configured : LOG_LEVELS.find((each) => each === set)
      if (level === undefined) throw new BrokerError('INVALID_ARGUMENT', 'Cannot change the log: no such level here')
      if (level !== log.level) {
        // Whatever the level, this line shows where the log begins to say more, or less.
        log.error({ from: log.level, to: level }, 'An operator has changed the level of this log')
        log.level = level
        changed(level)
      }
    }
    return { level: log.level, configured }
  }
}
