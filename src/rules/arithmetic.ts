/** Arithmetic on ints and doubles. Two ints give an int. Any other pair gives a decimal, which is exact if both are whole. */
import { Fault } from './errors.ts'
import { finite, int64, type Numeric } from './values.ts'
import { COST, type Work } from './work.ts'

/**
 * A whole decimal that a double would round. It exists only between arithmetic operators, so that dividing it keeps the
 * remainder. Everything else sees it as an int.
 */
export class LongDecimal {
  readonly value: bigint

  constructor(value: bigint) {
    this.value = value
  }
}

export type Operand = Numeric | LongDecimal
export type Operator = '+' | '-' | '*' | '/' | '%'

export const ROUNDED = 'an integer above 2^53 loses its last digits as a decimal'
/** From here on, a double is written with an exponent, and is not mistaken for an exact integer. */
const EXPONENT_FROM = 1e21
/** Bounds the time of one operation. A payload has no longer integer. */
const EXACT_MAX = 1e80

export function isOperand(value: unknown): value is Operand {
  return typeof value === 'number' || typeof value === 'bigint' || value instanceof LongDecimal
}

export function unwrapped<Other>(value: Other | LongDecimal): Other | bigint {
  return value instanceof LongDecimal ? value.value : value
}

export function calculate(operator: Operator, left: Operand, right: Operand, work: Work, at: number): Operand {
  const a = unwrapped(left)
  const b = unwrapped(right)
  const x = Number(a)
  const y = Number(b)
  if (y === 0 && (operator === '/' || operator === '%')) throw new Fault('division by zero', at)
  if (typeof left === 'bigint' && typeof right === 'bigint') return int64(apply(operator, left, right), at)
  const rounded = finite(apply(operator, x, y), at)
  const hasLongInt = (typeof a === 'bigint' && isLong(x)) || (typeof b === 'bigint' && isLong(y))
  if (!hasLongInt && (!isLong(rounded) || isLong(x) || isLong(y))) return rounded

  work.spend(COST.key)
  const limit = Math.max(Math.abs(x), Math.abs(y)) < EXPONENT_FROM ? EXPONENT_FROM : EXACT_MAX
  if (isWhole(a) && isWhole(b) && Math.abs(rounded) < limit) {
    const exact = apply(operator, BigInt(a), BigInt(b))
    const remainder = operator === '/' ? Number(BigInt(a) % BigInt(b)) : 0
    if (!isLong(Number(exact))) return remainder === 0 ? Number(exact) : Number(exact) + remainder / y
    if (remainder === 0) return new LongDecimal(exact)
  }
  if (!hasLongInt) return rounded
  if (operator === '%' && isLong(x)) throw new Fault('the remainder of an integer above 2^53 needs a whole divisor', at)
  if (isLong(rounded)) work.warn(ROUNDED, at)
  return rounded
}

export function isLong(value: number): boolean {
  return Math.abs(value) > Number.MAX_SAFE_INTEGER
}

function isWhole(value: Numeric): boolean {
  return typeof value === 'bigint' || (Number.isInteger(value) && Math.abs(value) < EXPONENT_FROM)
}

function apply(operator: Operator, a: number, b: number): number
function apply(operator: Operator, a: bigint, b: bigint): bigint
function apply(operator: Operator, left: Numeric, right: Numeric): Numeric {
  // The operators accept two bigints too, but TypeScript has no type for "both of the same kind".
  const a = left as number
  const b = right as number
  switch (operator) {
    case '+':
      return a + b
    case '-':
      return a - b
    case '*':
      return a * b
    case '/':
      return a / b
    case '%':
      return a % b
  }
}
