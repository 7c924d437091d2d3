import { setImmediate as yieldToEventLoop } from 'node:timers/promises'
import type { ImportCounter } from '../import-limits.ts'
import type { UserInput } from '../user-input.ts'
import { refuse } from './fields.ts'
import { readUsers } from './read.ts'
import { ImportReview, type ReviewOptions } from './review.ts'

/** Bytes parsed between two checkpoints. It is small because each malformed CSV row costs the parser an exception. */
const STEP_BYTES = 1024

/**
 * Parses an uploaded file of users, who must all belong to `tenant`.
 * @param checkpoint awaited between steps, so that other work can run. It throws to stop the parsing.
 */
export async function readUpload(
  file: Uint8Array,
  tenant: string,
  options: ReviewOptions & { count?: ImportCounter; onWarning?(warning: string): void; onUser?(): void },
  checkpoint: () => Promise<void> = yieldToEventLoop,
): Promise<UserInput[]> {
  async function* steps(): AsyncGenerator<Uint8Array> {
    for (let at = 0; at < file.length; at += STEP_BYTES) {
      yield file.subarray(at, at + STEP_BYTES)
      await checkpoint()
    }
  }
  const review = new ImportReview(tenant, options)
  const users: UserInput[] = []
  for await (const rows of readUsers(steps(), options)) {
    for (const row of rows) {
      const { tenant: own, user } = review.add(row)
      if (own !== tenant)
        refuse(`${row.place}: the user "${user.name}" belongs to tenant "${own}", not "${tenant}": import it there`)
      options.count?.(user)
      options.onUser?.()
      users.push(user)
    }
    await checkpoint()
  }
  for (const warning of review.finish()) options.onWarning?.(warning)
  return users
}
