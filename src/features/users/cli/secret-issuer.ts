import type { Result } from '../../../api-client/client.ts'
import type { DeviceSecret } from '../../../auth/device-secrets.ts'
import { generateSecret } from '../../../auth/generated-secret.ts'
import { apiRequestTo } from '../../../command/api-client.ts'
import { CommandError, EXIT } from '../../../command/exit.ts'
import type { Target } from '../../../command/target.ts'
import type { ConflictPolicy } from '../files/formats.ts'
import { getsSecret, lacksPassword, loginOf } from '../secrets.ts'
import type { ImportCounts } from '../user-admin.ts'
import type { UserInput } from '../user-input.ts'
import type { SecretsFile } from './secrets-file.ts'

const NAMES_SHOWN_MAX = 20

interface IssuerOptions {
  onConflict: ConflictPolicy
  dryRun?: boolean
  tenantFromUser: boolean
}

/**
 * Imports batches of users with generated secrets. A secret is on disk before its hash is sent, so the command can end
 * at any moment without leaving a user whose secret is unknown. The node never receives the secret itself.
 */
export class SecretIssuer {
  /** The number of secrets in the file, or in a dry run, the number that would be generated. */
  #generated: number
  /** The login names in the file whose secret and client id the node has not confirmed. */
  readonly #unconfirmed: Set<string>
  readonly #target: Target
  readonly #file: SecretsFile
  readonly #options: IssuerOptions

  constructor(target: Target, file: SecretsFile, options: IssuerOptions) {
    this.#target = target
    this.#file = file
    this.#options = options
    this.#generated = file.count
    this.#unconfirmed = new Set(file.earlier.keys())
  }

  /** Returns the counts of each request that was needed. */
  async import(tenant: string, users: UserInput[]): Promise<ImportCounts[]> {
    const { onConflict, dryRun, tenantFromUser } = this.#options
    const policy = onConflict === 'skip' ? 'skip' : 'update'
    const plan = await this.#send(tenant, users, policy, true)
    const fresh: DeviceSecret[] = []
    const withSecrets: { user: UserInput; secret: DeviceSecret }[] = []
    const others: UserInput[] = []
    for (const [index, user] of users.entries()) {
      const username = loginOf(tenant, user.name, tenantFromUser)
      const stored = plan.stored![index]!
      let secret = lacksPassword(user) ? this.#file.earlier.get(username) : undefined
      if (secret === undefined && getsSecret(user, stored.exists, onConflict)) {
        const { clientId = stored.clientId } = user
        secret = { username, clientId, ...generateSecret() }
        fresh.push(secret)
      }
      if (secret === undefined) others.push(user)
      else withSecrets.push({ user: { passwordHash: secret.passwordHash, ...user }, secret })
    }
    this.#generated += fresh.length
    if (dryRun) return [plan]
    this.#file.append(fresh)
    for (const { username } of fresh) this.#unconfirmed.add(username)
    const results: ImportCounts[] = []
    if (withSecrets.length > 0) {
      // With `skip`, a user that another request has created since the plan keeps its password.
      const result = await this.#send(
        tenant,
        withSecrets.map(({ user }) => user),
        onConflict === 'rotate' ? 'update' : 'skip',
      )
      for (const [index, { secret }] of withSecrets.entries()) {
        const { hasSameHash, clientId } = result.stored![index]!
        if (hasSameHash && clientId === secret.clientId) this.#unconfirmed.delete(secret.username)
      }
      results.push(result)
    }
    if (others.length > 0) results.push(await this.#send(tenant, others, policy))
    return results
  }

  /** Returns the fields for the command's JSON output. */
  result(): { generated: number; unconfirmed?: string[] } {
    return { generated: this.#generated, ...(this.#unconfirmed.size > 0 && { unconfirmed: [...this.#unconfirmed] }) }
  }

  summary(): string {
    const { generated, unconfirmed } = this.result()
    const { path } = this.#file
    if (this.#options.dryRun) return `${generated} secrets would be written to "${path}"\n`
    if (generated === 0) return `No user needed a secret, so "${path}" was not created\n`
    const written = `${generated} secrets written to "${path}", which has their only copy\n`
    if (unconfirmed === undefined) return written
    const names =
      unconfirmed.slice(0, NAMES_SHOWN_MAX).join(', ') + (unconfirmed.length > NAMES_SHOWN_MAX ? ', ...' : '')
    return `${written}error: ${unconfirmed.length} of them may not work, because the stored users or the list changed during the import: ${names}\n`
  }

  async #send(
    tenant: string,
    users: UserInput[],
    onConflict: ConflictPolicy,
    dryRun = false,
  ): Promise<Result<'POST /tenants/{tenant}/user-batch'>> {
    return await apiRequestTo(this.#target, 'POST /tenants/{tenant}/user-batch', {
      to: 'import users',
      params: { tenant },
      query: { onConflict, dryRun, compare: true },
      body: { users },
    }).catch((cause: Error) => {
      if (!cause.message.includes('unknown field "compare"')) throw cause
      throw new CommandError(
        EXIT.failed,
        'The node is too old for --generate with a list: upgrade it, or select an upgraded node with --api',
        { cause },
      )
    })
  }
}
