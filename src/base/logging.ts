/** Log levels, from least to most verbose. */
export const LOG_LEVELS = ['error', 'warn', 'info', 'debug'] as const
export type LogLevel = (typeof LOG_LEVELS)[number]

/**
 * The logging interface of all layers, compatible with pino: structured fields first, then the message. Never log a
 * secret.
 */
export interface Logger {
  debug(fields: object, message: string): void
  info(fields: object, message: string): void
  warn(fields: object, message: string): void
  error(fields: object, message: string): void
  /** Returns a logger that adds these fields to each line. */
  child?(fields: object): Logger
}

export const silentLogger: Logger = { debug() {}, info() {}, warn() {}, error() {} }
