import { BrokerError } from '../errors.ts'

/** Maximum characters of the input that an error message repeats. */
const QUOTED_MAX = 64

export function invalidInput(what: string, text: string, advice: string): BrokerError {
  const shown = text.length > QUOTED_MAX ? `${text.slice(0, QUOTED_MAX)}...` : text
  return new BrokerError('INVALID_ARGUMENT', `Invalid ${what} ${JSON.stringify(shown)}: ${advice}`)
}
