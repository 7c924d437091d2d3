/** The flags that the commands for users, roles and tokens share. */

import type { Problem } from '../../../api/problems.ts'
import { compareAndSet, RETRY } from '../../../base/scheduling/compare-and-set.ts'
import { type AnyFlags, type Command, Option } from '../../../command/commander.ts'
import { collect, integerBetween } from '../../../command/common-options.ts'
import { CommandError, EXIT, usageError } from '../../../command/exit.ts'
import { RECORD_LIMITS } from '../../../kv/records/limits.ts'
import { PAGE_DEFAULT } from '../../../mqtt/paging.ts'
import { parseUserLimits, splitLimitPairs, USER_LIMIT_NAMES, type UserLimits } from '../../../tenant/user-limits.ts'

export const LIMIT = [
  '--limits <name=value>',
  `comma-separated: ${USER_LIMIT_NAMES.join(', ')}; NAME= removes one`,
  collect,
] as const

/** Maximum attempts of a change of limits that other changes overtake. */
const ATTEMPTS_MAX = 20

type Stored = { limits?: UserLimits; version: number }

/** Returns the field of a request that applies `--limits` to the stored limits. It is absent without that flag. */
export function changedLimits(limits: string[] | undefined, stored?: UserLimits): { limits?: UserLimits } {
  if (limits === undefined) return {}
  return { limits: parseUserLimits({ ...stored, ...pairsOf(limits) }, limitsError) ?? {} }
}

/**
 * Writes a user or role with `--limits` applied. A request replaces all limits, so it is conditional on the version that
 * was read, and is repeated if another change came in between.
 */
export async function writeWithLimits<Result>(
  limits: string[] | undefined,
  read: () => Promise<Stored | undefined>,
  write: (fields: Partial<Stored>) => Promise<Result>,
): Promise<Result> {
  if (limits === undefined) return await write({})
  pairsOf(limits) // A mistake is reported even if no node runs.
  const contended = () => new CommandError(EXIT.failed, 'Cannot set the limits: too many concurrent changes; try again')
  return await compareAndSet(ATTEMPTS_MAX, contended, async () => {
    const stored = await read()
    try {
      return await write({ ...changedLimits(limits, stored?.limits), ...(stored && { version: stored.version }) })
    } catch (error) {
      if (((error as Error).cause as Partial<Problem> | undefined)?.currentVersion === undefined) throw error
      return RETRY
    }
  })
}

function pairsOf(limits: string[]) {
  const pairs = limits.flatMap((list) => list.split(/,(?=\s*\w+=)/))
  return splitLimitPairs(pairs, limitsError)
}

function limitsError(problem: string): CommandError {
  return usageError(`--limits: ${problem}`)
}

export function withPaging<Flags extends AnyFlags>(command: Command<[], Flags>) {
  return command
    .option('--limit <n>', 'maximum number of entries', integerBetween(1, RECORD_LIMITS.pageMax), PAGE_DEFAULT)
    .option('--after <cursor>', 'continue after the previous page')
}

export function formatNext(next: string | null): string {
  return next === null ? '' : `More follow: continue with --after '${next.replaceAll("'", String.raw`'\''`)}'\n`
}

/** @param conflicts the command's options that set the password in another way */
export function generateOption(...conflicts: string[]) {
  return new Option('--generate', 'generate a secret as the password, and print it once').conflicts(conflicts)
}
