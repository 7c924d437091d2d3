import { join } from 'node:path'
import { readFileEnd } from '../../../base/io/bounded-read.ts'
import { LOG_FILE } from '../../../data-dir/data-dir.ts'
import { isWarningOrError, type LogEntry, logEntryOf, RecentLog } from '../../../telemetry/recent-log.ts'

const TAIL_BYTES = 256 * 1024
/** The time, level, message and fields of a line in the format `pretty`. */
const PRETTY_LINE = /^(\S+) (\S+) (WARN|ERROR) +(.*?)( \w+=.*)?$/m
const PRETTY_FIELD = / (\w+)=((?:"(?:[^"\\]|\\.)*"|[^\s"])*)/g

/** Returns the latest warnings and errors in the log file of `start --daemon`, or none if it cannot be read. */
export async function readLogFile(dataPath: string): Promise<LogEntry[]> {
  return parseLog(String(await readFileEnd(join(dataPath, LOG_FILE), TAIL_BYTES).catch(() => '')))
}

/** Reads both log formats. Other output, such as that of a plugin, is skipped. */
export function parseLog(text: string): LogEntry[] {
  const recent = new RecentLog()
  for (const lines of text.split(/^(?=\{"level":|\d{4}-\d\d-\d\d )/m)) {
    const [line = ''] = lines.split('\n', 1)
    const record = isWarningOrError(line) ? Object(parsed(line)) : prettyRecord(line, lines)
    if (!Number.isNaN(new Date(record?.time).getTime())) recent.add(logEntryOf(record))
  }
  return recent.entries
}

function prettyRecord(line: string, stack: string): object | null {
  const [, date, time, level, msg, rest = ''] = PRETTY_LINE.exec(line) ?? []
  if (level === undefined) return null
  const pairs = Array.from(rest.matchAll(PRETTY_FIELD), ([, name, value]) => [name, parsed(value!)])
  const { error: message, code, ...fields } = Object.fromEntries(pairs)
  // A quote in a plugin's message can hide the fields that follow it.
  if (line.includes(' loggedBy=')) fields.loggedBy = ''
  const err = message === undefined ? undefined : { message, code, stack }
  return Object.assign(fields, { time: Date.parse(`${date}T${time}Z`), level: level.toLowerCase(), msg, err })
}

function parsed(text: string): unknown {
  try {
    return JSON.parse(text)
  } catch {
    return text
  }
}
