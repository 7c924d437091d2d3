import { InvalidArgumentError } from 'commander'

/** Returns the parser of an option that takes an integer of at least `min`. */
export function integerFrom(min: number): (text: string) => number {
  return (text) => {
    if (!/^\d+$/.test(text) || Number(text) < min)
      throw new InvalidArgumentError(`Must be an integer of at least ${min}.`)
    return Number(text)
  }
}

export function positive(text: string): number {
  const value = Number(text)
  if (Number.isInteger(value) && value > 0) return value
  throw new InvalidArgumentError('Must be a positive integer.')
}
