/** The flags that the commands for users, roles and tokens share. */

import { type AnyFlags, type Command, Option } from '../../../command/commander.ts'
import { collect, integerBetween } from '../../../command/common-options.ts'
import { usageError } from '../../../command/exit.ts'
import { RECORD_LIMITS } from '../../../kv/records/limits.ts'
import { PAGE_DEFAULT } from '../../../mqtt/paging.ts'
import { parseUserLimits, splitLimitPairs, USER_LIMIT_NAMES, type UserLimits } from '../../../tenant/user-limits.ts'

export const LIMIT = [
  '--limits <name=value>',
  `comma-separated: ${USER_LIMIT_NAMES.join(', ')}; NAME= removes one`,
  collect,
] as const

/**
 * Returns the fields of a request that apply `--limits` to the stored limits, or none without that flag. The request
 * replaces all limits, so it is conditional on the version that was read.
 */
export async function changedLimits(
  limits: string[] | undefined,
  readStored?: () => Promise<{ limits?: UserLimits; version: number } | undefined>,
): Promise<{ limits?: UserLimits; version?: number }> {
  if (limits === undefined) return {}
  const fail = (problem: string) => usageError(`--limits: ${problem}`)
  const given = splitLimitPairs(
    limits.flatMap((list) => list.split(/,(?=\s*\w+=)/)),
    fail,
  )
  const stored = await readStored?.()
  return {
    limits: parseUserLimits({ ...stored?.limits, ...given }, fail) ?? {},
    ...(stored && { version: stored.version }),
  }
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
