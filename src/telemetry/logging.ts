import { destination, pino } from 'pino'
import { escapeJson, escapeLines, escapeText } from '../base/escape.ts'
import type { Logger, LogLevel } from '../base/logging.ts'

/** A log whose level may change while it is written to. */
export interface LeveledLogger extends Logger {
  level: string
}

export interface LogOptions {
  level: LogLevel
  format: 'pretty' | 'json'
}

/** Characters that wait where nobody reads; more are lost. */
const WAITING_MAX = 1024 * 1024

/**
 * A logger on standard output. Lines are written at once: the last ones before a crash are the ones that matter. A full
 * disk, or a reader that is slow or gone, costs lines, and nothing else.
 */
export function createLogger(options: LogOptions): LeveledLogger {
  const lines = destination({ fd: 1, sync: true, maxLength: WAITING_MAX, retryEAGAIN: () => false })
  lines.on('error', () => {})
  const format = options.format === 'json' ? escapeJson : (line: string) => formatPretty(JSON.parse(line))
  const output = { write: (line: string) => lines.write(format(line)) }
  return pino({ level: options.level, base: null, formatters: { level: (level) => ({ level }) } }, output)
}

/** The least important events that a log of this level writes. */
export function eventLevel(level: LogLevel): 'debug' | 'info' {
  return level === 'debug' ? 'debug' : 'info'
}

/** `2026-01-31 12:00:00.000 WARN  what happened key=value`; a stack follows on lines of its own. */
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
  // A BrokerError is an expected failure, and its stack tells an operator nothing.
  const trace =
    level === 'error' && stack !== undefined && type !== 'BrokerError' ? `\n${formatStack(stack, message ?? '')}` : ''
  const line = `${stamp} ${String(level).toUpperCase().padEnd(5)} ${msg}${pairs.join('')}${error}`
  return `${escapeText(line)}${trace}\n`
}

/** A stack repeats the error's message, whose line feeds could forge log lines. */
function formatStack(stack: string, message: string): string {
  return escapeLines(stack.replace(message, escapeText))
}

function formatField(value: unknown): string {
  return typeof value === 'string' && /^[\w.:/@+-]+$/.test(value)
    ? value
    : escapeJson(JSON.stringify(value) ?? 'undefined')
}
