/** Decides which users get a generated secret, for the node and the CLI alike. */
import { generateSecret } from '../../auth/generated-secret.ts'
import { BrokerError } from '../../base/errors.ts'
import { DEFAULT_TENANT } from '../../domain/ids.ts'
import type { ConflictPolicy } from './files/formats.ts'
import type { UserInput } from './user-input.ts'

/** Maximum number of secrets that one API request generates. They make a response of about 2 MB. */
export const SECRETS_MAX = 10_000

/** Whether the input leaves the password open. A hash of null does not: it selects logins by certificate. */
export function lacksPassword({ password, passwordHash }: UserInput): boolean {
  return password === undefined && passwordHash === undefined
}

/** Only the policy `rotate` replaces the password of an existing user, so repeating an import locks no device out. */
export function getsSecret(input: UserInput, exists: boolean, onConflict: ConflictPolicy): boolean {
  return lacksPassword(input) && (!exists || onConflict === 'rotate')
}

/** Returns the MQTT user name with which a stored user logs in. */
export function loginOf(tenant: string, name: string, tenantFromUser: boolean): string {
  return tenantFromUser && (tenant !== DEFAULT_TENANT || name.includes('/')) ? `${tenant}/${name}` : name
}

/** Runs a change of one user. If the input asks for a generated secret, the result has it. */
export async function withSecret<Changed extends object>(
  { generatePassword, ...input }: UserInput & { generatePassword?: boolean },
  change: (input: UserInput) => Promise<Changed>,
): Promise<Changed & { password?: string }> {
  if (!generatePassword) return await change(input)
  if (!lacksPassword(input)) {
    throw new BrokerError(
      'INVALID_ARGUMENT',
      `Invalid user "${input.name}": give only one of password, passwordHash and generatePassword`,
    )
  }
  const { password, passwordHash } = generateSecret()
  return { ...(await change({ ...input, passwordHash })), password }
}
