import { resolve } from 'node:path'
import { BrokerError } from '../base/errors.ts'
import type { Logger } from '../base/logging.ts'
import type { HttpEnvironment } from '../base/net/http-client.ts'
import type { Clock } from '../base/time/clock.ts'
import type { AuthPlugin } from '../plugin/contract.ts'
import { DEADLINE_MS, type GuardOptions } from '../plugin/guard.ts'
import { BuiltinAuth } from './builtin/auth.ts'
import { FileAuth, type FileAuthOptions } from './file.ts'
import type { AuthFiles } from './file-options.ts'
import { HttpAuth } from './http/auth.ts'
import type { AuthHttpOptions } from './http/options.ts'
import type { CertificateMapping } from './identity.ts'
import type { JwtOptions } from './jwt/options.ts'
import { NoAuth } from './none.ts'
import type { PasswordChecker } from './passwords/checker.ts'
import type { AuthPostgresOptions } from './postgres/options.ts'

/** Selects the auth plugin and carries its options. */
export interface AuthChoice {
  /** The auth plugin to use: `none`, `builtin`, `file`, `jwt`, `http`, `postgres`, or a module (see `plugin/loader.ts`). */
  auth: string
  /** The paths of the users and ACL files. Required with `auth: file`. */
  authFile?: AuthFiles
  /** The token verification options. Required with `auth: jwt`. */
  authJwt?: JwtOptions
  /** The webhook options. Required with `auth: http`. */
  authHttp?: AuthHttpOptions
  /** The database options. Required with `auth: postgres`. */
  authPostgres?: AuthPostgresOptions
  /** The directory against which relative paths are resolved. */
  folder: string
  /** Returns how a listener maps client certificates to tenants and users. */
  certificates?: (listener: string) => CertificateMapping
  /** Whether any listener takes user names from client certificates. See {@link FileAuthOptions.certificateUsers}. */
  certificateUsers?: boolean
  /** False if a user name cannot name a tenant. Default true. */
  tenantFromUser?: boolean
  hashesMax?: number
  /** The password checker, if several providers share one. */
  passwords?: PasswordChecker
  /** The HTTP client for the auth plugins' requests to JWKS endpoints and webhooks. */
  http?: HttpEnvironment
  clock: Clock
  logger: Logger
}

export interface ChosenAuth {
  plugin: AuthPlugin
  /** True for the built-in auth plugins, whose permission checks never throw. */
  trusted: boolean
}

/**
 * The fraction of the plugin call timeout that an auth webhook request may take. The request thus times out first, and
 * its more specific error is reported.
 */
const CALL_SHARE = 0.9

/** Creates the configured auth plugin. `load` is called if the configuration names a module. */
export async function chooseAuth(
  choice: AuthChoice,
  guard: GuardOptions,
  load: () => Promise<AuthPlugin>,
): Promise<ChosenAuth> {
  const { auth, authFile, authJwt, authHttp, folder, clock, logger, certificates, certificateUsers, hashesMax } = choice
  const { tenantFromUser, passwords } = choice
  switch (auth) {
    case 'none':
      return { plugin: new NoAuth(certificates, tenantFromUser), trusted: true }
    case 'builtin':
      return { plugin: new BuiltinAuth({ clock, certificates, hashesMax, passwords, tenantFromUser }), trusted: true }
    case 'jwt': {
      if (authJwt === undefined) throw missing(auth, 'no options are given in plugins.authJwt')
      const { JwtAuth } = await import('./jwt/index.ts')
      return { plugin: new JwtAuth(authJwt, { clock, logger, folder, http: choice.http }), trusted: true }
    }
    case 'http': {
      if (!authHttp?.url) throw missing(auth, 'no URL is given in plugins.authHttp.url')
      const deadlineMs = (guard.deadlineMs ?? DEADLINE_MS) * CALL_SHARE
      return { plugin: new HttpAuth(authHttp, { ...guard, deadlineMs }, choice.http), trusted: true }
    }
    case 'postgres': {
      if (!choice.authPostgres?.url) throw missing(auth, 'no URL is given in plugins.authPostgres.url')
      const { PostgresAuth } = await import('./postgres/auth.ts')
      const context = { guard, certificates, passwords, environment: choice.http }
      return { plugin: new PostgresAuth(choice.authPostgres, context), trusted: true }
    }
    case 'file': {
      if (!authFile?.path) throw missing(auth, 'no users file is given in plugins.authFile.path')
      const plugin = new FileAuth({
        path: resolve(folder, authFile.path),
        aclPath: authFile.acl === null ? null : resolve(folder, authFile.acl),
        guests: authFile.guests,
        tenantFromUser,
        passwords,
        clock,
        logger,
        ...(certificates && { certificates }),
        ...(certificateUsers !== undefined && { certificateUsers }),
        ...(hashesMax !== undefined && { hashesMax }),
      })
      return { plugin, trusted: true }
    }
    default:
      return { plugin: await load(), trusted: false }
  }
}

function missing(auth: string, problem: string): BrokerError {
  return new BrokerError('CONFIG_INVALID', `Cannot use auth "${auth}": ${problem}`)
}
