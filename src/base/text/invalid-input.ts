import { BrokerError } from '../errors.ts'
import { shortened } from './phrases.ts'

/** Maximum characters of the input that an error message repeats. */
const QUOTED_MAX = 64

export function invalidInput(what: string, text: string, advice: string): BrokerError {
  const shown = shortened(text, QUOTED_MAX)
  return new BrokerError('INVALID_ARGUMENT', `Invalid ${what} ${JSON.stringify(shown)}: ${advice}`)
}
