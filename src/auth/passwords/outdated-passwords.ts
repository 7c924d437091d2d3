import { createHash } from 'node:crypto'
import { setBounded } from '../../base/collections/bounded-map.ts'

export interface TriedPassword {
  readonly account: string
  /** From {@link passwordIdOf}. */
  readonly passwordId: string
}

/** Devices that share a user may have several former passwords. A new hash gives a guesser this many free repeats. */
export const OUTDATED_PER_USER_MAX = 8
const USERS_MAX = 100_000

/** The latest wrong passwords of each user. They are remembered across changes of its hash. */
export class OutdatedPasswords {
  readonly #byAccount = new Map<string, readonly string[]>()

  has({ account, passwordId }: TriedPassword): boolean {
    return this.#byAccount.get(account)?.includes(passwordId) ?? false
  }

  record({ account, passwordId }: TriedPassword, isRight: boolean): void {
    const others = this.#byAccount.get(account)?.filter((each) => each !== passwordId) ?? []
    const latest = isRight ? others : [...others, passwordId].slice(-OUTDATED_PER_USER_MAX)
    if (latest.length === 0) this.#byAccount.delete(account)
    else setBounded(this.#byAccount, account, latest, USERS_MAX)
  }
}

/** Identifies a user's password, whatever its stored hash. It allows fast guessing, so it never leaves the process. */
export function passwordIdOf(account: string, password: Uint8Array): string {
  return createHash('sha256').update(account).update(password).digest().toString('latin1', 0, 16)
}
