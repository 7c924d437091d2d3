/**
 * Finds this machine's time zone. Node.js misreads some values of TZ without an error: it takes POSIX rules such as
 * `CET-1CEST,M3.5.0,M10.5.0/3` for UTC, and `BST` for Bangladesh. So TZ is read here.
 */
import { realpathSync, statSync } from 'node:fs'
import { readBoundedFileSync } from '../../../base/io/bounded-read.ts'
import { DAY_MS, TimeZone, UTC } from '../../../base/time/time-zone.ts'

/** A POSIX zone such as `JST-9`: a name, the standard offset westwards, and any rules for daylight saving time. */
const POSIX = /^(?:[a-z]{3,}|<[\w+-]{3,}>)([+-]?)(2[0-3]|[01]?\d)(?::([0-5]\d)(?::00)?)?(.*)$/i
const FILE_BYTES_MAX = 1024 * 1024

/** Returns null unless the zone has an IANA name or a fixed offset. */
export function localZone(): TimeZone | null {
  const text = process.env.TZ?.replace(/^:/, '')
  if (text === undefined) return zoneOfFile('/etc/localtime', new Intl.DateTimeFormat().resolvedOptions().timeZone)
  if (text === '') return UTC
  if (text.startsWith('/')) return zoneOfFile(text)
  const posix = readPosix(text)
  if (posix === null || posix.hasRules) return named(text)
  return posix.offsetMs === 0 ? UTC : TimeZone.fixed(posix.offsetMs)
}

/** Names a zone file by its path. Its last line must agree, because containers mount the host's file over that of UTC. */
function zoneOfFile(path: string, fallback?: string): TimeZone | null {
  let name: string | undefined
  let lastLine: string
  try {
    if (!statSync(path).isFile()) return named(fallback)
    name = /\/zoneinfo[^/]*\/(.+)$/.exec(realpathSync(path))?.[1]
    lastLine = readBoundedFileSync(path, FILE_BYTES_MAX).toString('latin1').split('\n').at(-2) ?? ''
  } catch {
    return named(fallback)
  }
  const zone = named(name ?? fallback)
  const posix = readPosix(lastLine)
  if (zone === null || posix === null) return zone
  const offsets = new Set([0, 91, 182, 273].map((days) => zone.offsetAt(Date.now() + days * DAY_MS)))
  return offsets.has(posix.offsetMs) && (offsets.size > 1 || !posix.hasRules) ? zone : null
}

function readPosix(text: string): { offsetMs: number; hasRules: boolean } | null {
  const [, sign, hours, minutes = '0', rules] = POSIX.exec(text) ?? []
  if (hours === undefined) return null
  return {
    offsetMs: (sign === '-' ? 60_000 : -60_000) * (Number(hours) * 60 + Number(minutes)),
    hasRules: rules !== '',
  }
}

function named(name = ''): TimeZone | null {
  if (/^(Etc\/)?UTC$/.test(name)) return UTC
  return /^[a-z]/i.test(name) ? TimeZone.named(name.replace(/^(posix|right)\//, '')) : null
}
