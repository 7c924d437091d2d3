/** Decides which texts in payloads are numbers, and which would be altered by reading them as numbers. */

/** Also covers numbers that JSON does not allow, such as `+21.5`, `007` and `.5`. */
export const DECIMAL = /^[+-]?(?:\d+(?:\.\d*)?|\.\d+)(?:e[+-]?\d+)?$/i
const INTEGER = /^[+-]?\d+$/
/** Hexadecimal digits that happen to have the form of a number with an exponent, such as `4512E190`. */
export const HEX_ID = /^(?=.{6}|0\d)(?:\d{2,}e|\d+E)\d+$/
/** `00012345`, `+4915112345678` and `12E3` can be readings or ids. */
const AMBIGUOUS = /^(?:0\d+|\+\d{7,}|(?=.{4})\d+e\d+)$/i
/** The digits with which C libraries print a double, as in 21.100000000000001. */
const DOUBLE_DIGITS = 17

export function isLongInteger(text: string): boolean {
  return INTEGER.test(text) && !Number.isSafeInteger(Number(text))
}

/** Whether a text has the form of a whole number, but is beyond 2^53, so that statistics would report other digits. */
export function isId(text: string): boolean {
  return (INTEGER.test(text) || HEX_ID.test(text)) && !Number.isSafeInteger(Number(text))
}

export function mayBeId(text: string): boolean {
  return AMBIGUOUS.test(text) || HEX_ID.test(text) || isLongInteger(text)
}

/** Whether a double holds all the digits of a {@link DECIMAL}. */
export function isExact(text: string): boolean {
  const value = Number(text)
  if (INTEGER.test(text)) return Number.isSafeInteger(value)
  if (!Number.isFinite(value)) return false
  const shortest = String(value)
  if (shortest === text) return true
  const digits = significantDigits(text)
  return digits === significantDigits(shortest) || digits === significantDigits(value.toPrecision(DOUBLE_DIGITS))
}

/** Returns the quantity that a text states, or NaN. */
export function numberOfText(text: string): number {
  const value = DECIMAL.test(text) && !isId(text) ? Number(text) : Number.NaN
  // Adding 0 turns -0 into 0, as JSON does.
  return Number.isFinite(value) ? value + 0 : Number.NaN
}

/** Returns 1 or 0 for a boolean, and for `on`, `off`, `true` and `false` in any case. Returns null for other values. */
export function stateOf(value: unknown): number | null {
  if (typeof value !== 'string') return typeof value === 'boolean' ? Number(value) : null
  if (/^\s*(?:on|true)\s*$/i.test(value)) return 1
  return /^\s*(?:off|false)\s*$/i.test(value) ? 0 : null
}

function significantDigits(text: string): string {
  return /[1-9](?:\d*[1-9])?/.exec(text.replace(/e.*|\./gi, ''))?.[0] ?? ''
}
