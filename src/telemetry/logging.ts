import { destination, pino, stdSerializers } from 'pino'
import { describeDenial, isDeniedFile } from '../base/io/permissions.ts'
import type { Logger, LogLevel } from '../base/logging.ts'
import { escapeJson, escapeLines, escapeText } from '../base/text/escape.ts'
import { ordinaryPathsInJson } from '../base/text/pinned-paths.ts'
import { maskTokens } from '../rpc/access/token-masking.ts'
import { isWarningOrError, logEntryOf, RecentLog } from './recent-log.ts'

/** A logger whose level can be changed at run time. */
export interface LeveledLogger extends Logger {
  level: string
  readonly recent?: RecentLog
}

export interface LogOptions {
  level: LogLevel
  format: 'pretty' | 'json'
}

/** Maximum characters buffered while standard output is blocked. Further lines are dropped. */
const WAITING_MAX = 1024 * 1024
/** How long an exiting process waits for a slow reader to take those characters. */
const EXIT_WAIT_MS = 2_000

/**
 * Creates a logger on standard output. It writes synchronously, so that the last lines before a crash are not lost. If
 * the disk is full or the reader is slow or gone, lines are dropped and the node keeps running.
 * @param fields added to every line
 */
export function createLogger(options: LogOptions, fields: object | null = null): LeveledLogger {
  const lines = openOutput()
  const format = options.format === 'json' ? escapeJson : (line: string) => formatPretty(JSON.parse(line))
  const recent = new RecentLog()
  const write = (json: string) => {
    const line = ordinaryPathsInJson(json)
    lines.write(maskTokens(format(line)))
    if (isWarningOrError(line)) recent.add(logEntryOf(JSON.parse(line)))
  }
  const log = pino(
    {
      level: options.level,
      base: fields,
      serializers: { err: serializeError },
      formatters: { level: (level) => ({ level }) },
    },
    { write },
  )
  return Object.assign(log, { recent })
}

/** Opens standard output for writes that wait for the reader only while the process exits. */
function openOutput(): ReturnType<typeof destination> {
  let retryUntilMs: number | null = null
  const flush = (): void => {
    retryUntilMs = performance.now() + EXIT_WAIT_MS
    lines.write('')
  }
  const retryEAGAIN = (): boolean => {
    if (retryUntilMs === null) process.once('exit', flush)
    retryUntilMs ??= 0
    return performance.now() < retryUntilMs
  }
  const lines = destination({ fd: 1, sync: true, maxLength: WAITING_MAX, retryEAGAIN })
  return lines.on('error', () => {})
}

function serializeError(error: Error): unknown {
  const serialized = stdSerializers.err(error)
  return isDeniedFile(error) ? { ...serialized, message: describeDenial(error) } : serialized
}

/** Returns the minimum severity that a broker event needs in order to be logged, given the node's log level. */
export function eventLevel(level: LogLevel): 'debug' | 'info' {
  return level === 'debug' ? 'debug' : 'info'
}

/** Formats a record as `2026-01-31 12:00:00.000 WARN  message key=value`. A stack trace follows on separate lines. */
export function formatPretty(record: Record<string, unknown>): string {
  const { time, level, msg, err, ...fields } = record
  const stamp = new Date(time as number).toISOString().replace('T', ' ').replace('Z', '')
  const pairs = Object.entries(fields).map(([name, value]) => ` ${name}=${formatField(value)}`)
  const { type, message, stack, code } = (err ?? {}) as {
    type?: string
    message?: string
    stack?: string
    code?: string
  }
  const error =
    message === undefined ? '' : ` error=${formatField(message)}${code === undefined ? '' : ` code=${code}`}`
  // Print a stack trace only for unexpected errors. A BrokerError is an expected failure, whose stack does not help an
  // operator.
  const trace =
    level === 'error' && stack !== undefined && type !== 'BrokerError' ? `\n${formatStack(stack, message ?? '')}` : ''
  const line = `${stamp} ${String(level).toUpperCase().padEnd(5)} ${msg}${pairs.join('')}${error}`
  return `${escapeText(line)}${trace}\n`
}

/**
 * Formats a stack trace for the log. It must be sanitized, because it repeats the error's message, whose line feeds
 * could forge log lines.
 */
function formatStack(stack: string, message: string): string {
  return escapeLines(stack.replace(message, escapeText))
}

function formatField(value: unknown): string {
  return typeof value === 'string' && /^[\w.:/@+-]+$/.test(value)
    ? value
    : escapeJson(JSON.stringify(value) ?? 'undefined')
}
