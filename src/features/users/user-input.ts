import type { Static } from '@sinclair/typebox'
import { encodeUser, USER_LIMITS } from '../../auth/builtin/records.ts'
import { BrokerError } from '../../base/errors.ts'
import { parseOption } from '../../base/options/option-value.ts'
import { DEFAULT_TENANT } from '../../domain/ids.ts'
import { gateOfSetting } from '../../tenant/index.ts'
import { USER_LIMIT_OPTIONS } from '../../tenant/user-limits.ts'
import type { BATCH_USER } from './schemas.ts'

/**
 * The input for creating or updating a user. An omitted field keeps its stored value, or gets its default if the user
 * is new.
 */
export type UserInput = Static<typeof BATCH_USER>

/** Throws INVALID_ARGUMENT unless the user can be stored. The message never quotes a password or a hash. */
export function validateUserInput(input: UserInput): void {
  const { name, password, passwordHash = null, roles = [], disabled = false, clientId = null } = input
  encodeUser({
    tenant: DEFAULT_TENANT,
    name,
    passwordHash,
    roles,
    disabled,
    clientId,
    createdMs: 0,
    limits: input.limits,
  })
  if (password === undefined) return
  const invalid = (problem: string) => new BrokerError('INVALID_ARGUMENT', `Invalid user "${name}": ${problem}`)
  if (passwordHash !== null) throw invalid('give a password or a password hash, not both')
  if (typeof password !== 'string' || password === '' || password.length > USER_LIMITS.passwordCharsMax) {
    throw invalid(`a password must be text of 1 to ${USER_LIMITS.passwordCharsMax} characters`)
  }
}

/** Fails unless the feature gates allow storing each limit of these users or roles. */
export type LimitsGate = (inputs: readonly Pick<UserInput, 'limits'>[]) => Promise<void>

/** Returns the names of the limits whose value needs the feature gate `unlimited-queues`. Invalid values need none. */
export function newerQueueLimits(limits: UserInput['limits']): string[] {
  return (['queueMessagesMax', 'queueBytesMax', 'queueDropPolicy'] as const).filter((name) => {
    const parsed = parseOption(USER_LIMIT_OPTIONS[name], limits?.[name])
    return parsed.ok && gateOfSetting(name, parsed.value) === 'unlimited-queues'
  })
}

export function hasNetworks({ limits }: Pick<UserInput, 'limits'>): boolean {
  return (limits?.networks ?? null) !== null
}

export function hasLimits({ limits }: Pick<UserInput, 'limits'>): boolean {
  return Object.values(limits ?? {}).some((value) => value !== null)
}
