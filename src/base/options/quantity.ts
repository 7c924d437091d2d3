import type { OptionUnit } from './option.ts'

/**
 * The multiplier of each unit prefix. As in Kubernetes, `k`, `m` and so on are powers of 1000, while `ki`, `mi` and so
 * on are powers of 1024.
 */
const PREFIXES = new Map([
  ['', 1],
  ['k', 1e3],
  ['m', 1e6],
  ['g', 1e9],
  ['t', 1e12],
  ['ki', 1024],
  ['mi', 1024 ** 2],
  ['gi', 1024 ** 3],
  ['ti', 1024 ** 4],
])
const TIME_UNITS_MS = new Map([
  ['ms', 1],
  ['s', 1e3],
  ['sec', 1e3],
  ['m', 60e3],
  ['min', 60e3],
  ['h', 3600e3],
  ['d', 86_400e3],
  ['w', 7 * 86_400e3],
])

/**
 * Maximum length of a quantity such as `10Mi`. Longer text is rejected, which bounds the work of the regular
 * expressions.
 */
const TEXT_LENGTH_MAX = 100
const NUMBER = String.raw`\d+(?:_\d{3})*(?:\.\d+)?`
const WITH_SUFFIX = new RegExp(String.raw`^(-?${NUMBER})\s*([a-z%/]*)$`)
const DURATION_PART = new RegExp(String.raw`(${NUMBER})\s*([a-z]+)\s*`, 'gy')
/** A number whose point may separate thousands. */
const THOUSANDS = /^([1-9]\d{0,2})\.(\d{3})(\D*)$/
/** A duration that may begin with months. After a larger unit, as in `1H30M`, `M` can only be minutes. */
const MONTHS = /^([\d_.]+)\s*M(?![A-Za-z])/

/**
 * Converts text such as `10Mi`, `100k` or `1m30s` to a number of `unit`. Letter case is ignored, so the unit of the option
 * decides whether `m` means minutes or millions. Returns undefined if the text is not a number or its suffix does not fit.
 */
export function parseQuantity(text: string, unit: OptionUnit | undefined): number | undefined {
  const lower = text.trim().toLowerCase()
  if (lower.length > TEXT_LENGTH_MAX) return undefined
  const [, digits, suffix = ''] = WITH_SUFFIX.exec(lower) ?? []
  if (digits !== undefined && suffix === '') return toNumber(digits)
  if (unit === 'seconds' || unit === 'ms') {
    const ms = parseDurationMs(lower)
    return ms === undefined ? undefined : rounded(unit === 'ms' ? ms : ms / 1000)
  }
  const factor = factorOf(suffix, unit)
  return digits === undefined || factor === undefined ? undefined : rounded(toNumber(digits) * factor)
}

/**
 * Describes why a quantity that {@link parseQuantity} accepts could be read in two ways, and what to write instead.
 * Returns null if it is unambiguous.
 */
export function findAmbiguity(text: string, unit: OptionUnit | undefined): string | null {
  if (parseQuantity(text, unit) === undefined) return null
  const given = text.trim()
  const either = (choices: string) => `${given} is ambiguous: write ${choices}`
  const [, whole, decimals, rest] = THOUSANDS.exec(given) ?? []
  if (decimals === '000') return either(`${whole}000${rest} or ${whole}${rest}`)
  if (unit === 'seconds' || unit === 'ms') {
    const count = MONTHS.exec(given)?.[1]
    return count === undefined ? null : either(`${count}m for minutes, or ${rounded(toNumber(count) * 30)}d for months`)
  }
  const [, count = '', suffix = ''] = /^([\d_.]+)\s*(.*)$/.exec(given) ?? []
  if (unit === 'count' || unit === 'per second') {
    return suffix === 'm' ? either(`${count}M for millions, or a plain number; m is not minutes here`) : null
  }
  // A small b means bits after a capital prefix, and in a rate. A size in all lower case, such as `10mb`, means bytes.
  const [, prefix, perSecond = ''] = /^([KMGT]i?(?=b$)|[KMGTkmgt]i?(?=b\/s$))b(\/s)?$/.exec(suffix) ?? []
  if (prefix === undefined) return null
  const inBytes = (amount: number | string) => `${amount}${prefix[0]!.toUpperCase()}${prefix.slice(1)}B${perSecond}`
  return either(`${inBytes(count)} for bytes, or ${inBytes(toNumber(count) / 8)} for bits`)
}

/** Returns `1095d` for `1.095d`, or null unless the point looks like a separator of thousands. */
export function withoutPoint(text: string): string | null {
  return THOUSANDS.test(text.trim()) ? text.trim().replace('.', '') : null
}

/** The spellings that {@link parseQuantity} accepts for `unit`, for error messages. */
export function quantityExamples(unit: OptionUnit | undefined): string {
  switch (unit) {
    case 'bytes':
    case 'bytes per second':
      return '4096, 64k, 10M, 10MB, 10Mi or 10MiB'
    case 'seconds':
    case 'ms':
      return '500ms, 10s, 1m30s, 2h or 7d'
    case 'count':
    case 'per second':
      return '500, 100k or 2M'
    case 'percent':
      return '20 or 20%'
    case undefined:
      return 'digits only'
  }
}

function factorOf(suffix: string, unit: OptionUnit | undefined): number | undefined {
  switch (unit) {
    case 'bytes':
      return PREFIXES.get(suffix.replace(/b$/, ''))
    case 'bytes per second':
      return PREFIXES.get(suffix.replace(/b?(\/s)?$/, ''))
    case 'count':
      return PREFIXES.get(suffix)
    case 'per second':
      return PREFIXES.get(suffix.replace(/\/s$/, ''))
    default:
      return unit === 'percent' && suffix === '%' ? 1 : undefined
  }
}

/**
 * Parses a duration such as `1m30s`. Every part needs a unit, and the units must descend, because `1m30` and `30s1m`
 * are probably typing errors.
 */
function parseDurationMs(text: string): number | undefined {
  let total = 0
  let length = 0
  let previous = Number.POSITIVE_INFINITY
  for (const [part, digits, unit] of text.matchAll(DURATION_PART)) {
    const factor = TIME_UNITS_MS.get(unit!)
    if (factor === undefined || factor >= previous) return undefined
    total += toNumber(digits!) * factor
    length += part.length
    previous = factor
  }
  return length > 0 && length === text.length ? total : undefined
}

function toNumber(digits: string): number {
  return Number(digits.replaceAll('_', ''))
}

/**
 * Rounds a value that is almost an integer, to remove floating-point error. For example, 1.1 kB then gives 1100 bytes
 * instead of 1100.0000000000002.
 */
function rounded(value: number): number {
  const nearest = Math.round(value)
  return Math.abs(value - nearest) < 1e-6 ? nearest : value
}
