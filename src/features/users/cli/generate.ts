import { generateSecret } from '../../../auth/generated-secret.ts'
import { validateTenant } from '../../../auth/identity.ts'
import { makeStdoutPrivate } from '../../../base/io/private-files.ts'
import type { TenantFlags } from '../../../command/common-options.ts'
import { CommandError, EXIT } from '../../../command/exit.ts'
import { show } from '../../../command/output.ts'
import { formatWarnings } from '../../../command/typed-names.ts'
import { withWarnings } from '../../typing-warnings.ts'
import { refuse } from '../files/fields.ts'
import { readUsers } from '../files/read.ts'
import { ImportReview, placeUser } from '../files/review.ts'
import { lacksPassword, loginOf } from '../secrets.ts'
import type { Flags } from './declaration.ts'
import { openTwice, readFailure } from './list-file.ts'
import { SecretsFile } from './secrets-file.ts'

type GenerateFlags = Flags<'generate'> & Pick<TenantFlags, 'tenant'>

/** Generates secrets and their hashes for users that are stored outside the cluster. It needs no node. */
export async function generateSecrets(list: string | undefined, flags: GenerateFlags): Promise<number> {
  if (list !== undefined && flags.out !== undefined)
    return await generateForList(list, new SecretsFile(flags.out), flags)
  if (list !== undefined || flags.out !== undefined) {
    throw new CommandError(EXIT.usage, 'Give both a file of users and --out, or neither for a single secret')
  }
  makeStdoutPrivate()
  return show(
    flags,
    generateSecret(),
    ({ password, passwordHash }) => `password       ${password}\npassword_hash  ${passwordHash}\n`,
  )
}

async function generateForList(list: string, file: SecretsFile, flags: GenerateFlags): Promise<number> {
  const options = { ...flags, generate: true }
  const review = new ImportReview(flags.tenant, options)
  validateTenant(flags.tenant)
  try {
    const open = await openTwice(list)
    for await (const rows of readUsers(open(), options)) {
      for (const row of rows) {
        if (!lacksPassword(review.add(row).user))
          refuse(`${row.place}: the user already has a password or a hash: remove it`)
      }
    }
    const warnings = review.finish()
    file.open()
    for await (const rows of readUsers(open(), options)) {
      const secrets = rows.map((row) => {
        const { tenant, user } = placeUser(row, flags.tenant, options)
        return { username: loginOf(tenant, user.name, true), clientId: user.clientId ?? null, ...generateSecret() }
      })
      file.append(secrets.filter(({ username }) => !file.earlier.has(username)))
    }
    warnings.push(...file.complete())
    return show(flags, withWarnings({ generated: file.count }, warnings), ({ generated }) => {
      return `${generated} secrets written to "${file.path}"\n${formatWarnings(warnings)}`
    })
  } catch (error) {
    throw readFailure('read', list, error)
  } finally {
    file.close()
  }
}
