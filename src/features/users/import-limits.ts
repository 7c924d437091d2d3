import { BrokerError } from '../../base/errors.ts'
import type { ConflictPolicy } from './files/formats.ts'
import { lacksPassword, SECRETS_MAX } from './secrets.ts'
import type { UserInput } from './user-input.ts'

/** Maximum number of plaintext passwords in one API request, because each takes about 100 ms to hash. */
const PASSWORDS_MAX = 100

/** Counts the next user of an import, and throws if that user exceeds a limit. */
export type ImportCounter = (input: UserInput) => void

/** Returns a counter for the limits of one API request that imports users. Throws if its options conflict. */
export function requestCounter(onConflict: ConflictPolicy, generate = false): ImportCounter {
  if (onConflict === 'rotate' && !generate) throw invalid('onConflict=rotate requires generate=true')
  let passwords = 0
  let secrets = 0
  return (input) => {
    if (input.password !== undefined && ++passwords > PASSWORDS_MAX) {
      throw invalid(
        `A request may contain at most ${PASSWORDS_MAX} plaintext passwords: send hashes, or use \`flockmq users import\``,
      )
    }
    if (generate && lacksPassword(input) && ++secrets > SECRETS_MAX) {
      throw invalid(
        `A request may generate at most ${SECRETS_MAX} secrets: split the file, or use \`flockmq users import --generate\``,
      )
    }
  }
}

function invalid(problem: string): BrokerError {
  return new BrokerError('INVALID_ARGUMENT', problem)
}
