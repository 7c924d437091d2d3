/** Reads the file of `flockmq bench fleet --credentials`, in the formats of `flockmq users import`. */
import { createReadStream } from 'node:fs'
import { BrokerError } from '../../base/errors.ts'
import { describeFileError } from '../../base/io/text-file.ts'
import { usageError } from '../../command/exit.ts'
import { DEFAULT_TENANT } from '../../domain/ids.ts'
import { quoteVisibly } from '../../domain/stray-characters.ts'
import { refuse } from '../../features/users/files/fields.ts'
import { readUsers, type UserRow } from '../../features/users/files/read.ts'
import type { DeviceLogin } from '../../loadgen/fleet/spec.ts'

/**
 * Returns the first `devices` credentials of a file. No error contains a password.
 * @param tenant the tenant of the rows that name none
 */
export async function readCredentials(file: string, devices: number, tenant?: string): Promise<DeviceLogin[]> {
  const logins = new Map<string, DeviceLogin>()
  try {
    for await (const rows of readUsers(createReadStream(file), { ignoreUnknown: true, ignoreHashes: true })) {
      for (const row of rows) {
        const login = loginOf(row, tenant)
        if (logins.has(login.clientId)) {
          refuse(
            `${row.place}: the client id ${quoteVisibly(login.clientId)} is listed twice: each device needs its own`,
          )
        }
        if (logins.set(login.clientId, login).size === devices) return [...logins.values()]
      }
    }
    if (logins.size === 0) refuse('It has no credentials')
    return refuse(`It has credentials for only ${logins.size} of ${devices} devices: add more, or lower --connections`)
  } catch (error) {
    const reason = error instanceof BrokerError ? error.message : describeFileError(error)
    throw usageError(`Cannot use --credentials "${file}": ${reason}`)
  }
}

function loginOf({ place, user }: UserRow, givenTenant: string | undefined): DeviceLogin {
  const { name, password } = user
  if (password === undefined) {
    refuse(
      `${place}: the row has no "password", and a hash cannot log in: use the file that \`flockmq users import --generate\` writes`,
    )
  }
  const tenant = user.tenant ?? (name.includes('/') ? undefined : givenTenant) ?? DEFAULT_TENANT
  const clientId = user.clientId ?? name.slice(name.indexOf('/') + 1)
  if (!/^[^+#]+$/.test(clientId)) {
    refuse(
      `${place}: the client id ${quoteVisibly(clientId)} is part of the device's topics, so it cannot be empty or contain + or #`,
    )
  }
  const isLogin = tenant === DEFAULT_TENANT || name.startsWith(`${tenant}/`)
  return { clientId, username: isLogin ? name : `${tenant}/${name}`, password }
}
