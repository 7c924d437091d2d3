import { collect } from '../../../cli/common-options.ts'
import { usageError } from '../../../cli/exit.ts'
import { parseUserLimits, splitLimitPairs, USER_LIMIT_NAMES, type UserLimits } from '../../../tenant/user-limits.ts'

export interface LimitFlags {
  limits?: string[]
}

export const LIMIT = [
  '--limits <name=value>',
  `comma-separated: ${USER_LIMIT_NAMES.join(', ')}; NAME= removes one`,
  collect,
] as const

/** Returns the field of a request that applies `--limits` to the stored limits. It is absent without that flag. */
export async function changedLimits(
  { limits }: LimitFlags,
  readStored?: () => Promise<{ limits?: UserLimits } | undefined>,
): Promise<{ limits?: UserLimits }> {
  if (limits === undefined) return {}
  const fail = (problem: string) => usageError(`--limits: ${problem}`)
  const given = splitLimitPairs(
    limits.flatMap((list) => list.split(/,(?=\s*\w+=)/)),
    fail,
  )
  return { limits: parseUserLimits({ ...(await readStored?.())?.limits, ...given }, fail) ?? {} }
}
