import { resolve } from 'node:path'
import { BuiltinAuth } from '../auth/builtin/auth.ts'
import { type AuthChoice, chooseAuth } from '../auth/factory.ts'
import { FileAuth } from '../auth/file.ts'
import type { AuthFiles } from '../auth/file-options.ts'
import { GuardedAuth } from '../auth/guard.ts'
import type { JwtAuth } from '../auth/jwt/index.ts'
import { ListenerAuth } from '../auth/listener-auth.ts'
import { ListenerProviders } from '../auth/listener-providers.ts'
import { PasswordChecker } from '../auth/passwords/checker.ts'
import { providerNames } from '../auth/provider-names.ts'
import { BrokerError, errorMessage } from '../base/errors.ts'
import type { RecordReader } from '../kv/records/index.ts'
import type { AuthPlugin } from '../plugin/contract.ts'
import type { GuardOptions } from '../plugin/guard.ts'
import type { TrustItem } from './trust/item.ts'
import { loadedAuth } from './trust/loaded-auth.ts'

export interface AuthProvidersOptions extends AuthChoice {
  /** The providers of the listeners that select others than `auth`, in order. A null `authFile` stands for the node's. */
  listeners?: readonly { listener: string | null; auth: string; authFile: AuthFiles | null }[]
  /** True if a listener takes client ids from certificates. */
  certificateClientIds?: boolean
  /** True if a listener gives a role to certificates without a stored user. */
  certificateRoles?: boolean
}

interface CachingAuth extends AuthPlugin {
  forgetTenant?(tenant: string): void
}

export interface AuthProviders {
  readonly auth: ListenerAuth
  readonly passwords: PasswordChecker
  /** The providers that wrap a plugin of the user's. */
  readonly userProviders: readonly GuardedAuth[]
  /** Gives the providers `builtin` and `jwt` access to the users and roles that are stored in the cluster. */
  attachRecords(records: RecordReader): void
  /**
   * Sets the paths of the users file and ACL file of `plugins.authFile`, or of a listener's `authFile`, and reloads the
   * files if they have changed. Resolves with true if they were reloaded.
   */
  refreshAuthFiles(files: AuthFiles, listener?: string): Promise<boolean>
  /** Describes the users, ACLs and JWT keys that the providers have loaded from files. */
  loadedFiles(): TrustItem[]
  /** Whether a users file has a user of the tenant. */
  hasFileUsers(tenant: string): boolean
  /** Drops the cached responses of the webhook and of PostgreSQL for a deleted tenant. */
  forgetLogins(tenant: string): void
}

/**
 * Creates and starts the auth providers of a node and its listeners. Each provider exists once, except for one more
 * `file` provider for each listener with files of its own. `load` loads a module, and its caller stops the module if
 * the start fails.
 * @param running the modules that were started before the node restarted for a repair
 */
export async function startAuthProviders(
  options: AuthProvidersOptions,
  guard: GuardOptions,
  load: (specifier: string) => Promise<AuthPlugin>,
  running: ReadonlySet<unknown> = new Set(),
): Promise<AuthProviders> {
  const { folder, listeners = [], tenantFromUser = true } = options
  // One checker for all providers keeps the limit on concurrent hashes a limit of the node.
  const passwords = new PasswordChecker(options)
  const providers = new Map<string, { plugin: AuthPlugin; trusted: boolean; guarded: GuardedAuth }>()
  const provide = async (auth: string, own?: { listener: string; authFile: AuthFiles }): Promise<GuardedAuth> => {
    const key = own === undefined ? auth : fileKey(own.listener)
    if (!providers.has(key)) {
      const choice: AuthChoice = { ...options, auth, passwords }
      if (own !== undefined) {
        choice.authFile = own.authFile
        choice.certificateUsers = options.certificates?.(own.listener).userFrom !== 'none'
      }
      const { plugin, trusted } = await chooseAuth(choice, guard, () => load(auth))
      const guarded = new GuardedAuth(plugin, { ...guard, trusted })
      if (!running.has(plugin)) await start(guarded)
      providers.set(key, { plugin, trusted, guarded })
    }
    return providers.get(key)!.guarded
  }
  const fallback: GuardedAuth[] = []
  const own = new Map<string, GuardedAuth[]>()
  try {
    for (const auth of providerNames(options.auth)) fallback.push(await provide(auth))
    for (const { listener, auth, authFile } of listeners) {
      if (listener === null) continue
      const provider = await provide(auth, authFile ? { listener, authFile } : undefined)
      own.set(listener, [...(own.get(listener) ?? []), provider])
    }
  } catch (error) {
    await Promise.allSettled([...providers.values()].map(({ trusted, guarded }) => trusted && guarded.stop()))
    throw error
  }
  const checksPasswords = [...providers].some(
    ([key, { plugin }]) => key === 'postgres' || plugin instanceof FileAuth || plugin instanceof BuiltinAuth,
  )
  const auth = new ListenerAuth({
    providers: new ListenerProviders(fallback, own),
    passwords: checksPasswords ? passwords : null,
    tenantFromUser,
    certificateClientIds: options.certificateClientIds,
    certificateRoles: options.certificateRoles,
  })
  return {
    auth,
    passwords,
    userProviders: [...providers.values()].flatMap(({ trusted, guarded }) => (trusted ? [] : [guarded])),
    attachRecords(records) {
      for (const [key, { plugin }] of providers) {
        if (plugin instanceof BuiltinAuth) auth.bindings = plugin.attach(records)
        // The JWT provider is loaded on demand, so its class is not imported here.
        if (key === 'jwt') (plugin as JwtAuth).attach(records)
      }
    },
    hasFileUsers: (tenant) =>
      [...providers.values()].some(({ plugin }) => plugin instanceof FileAuth && plugin.hasUsersOf(tenant)),
    forgetLogins(tenant) {
      for (const { plugin, trusted } of providers.values()) if (trusted) (plugin as CachingAuth).forgetTenant?.(tenant)
    },
    loadedFiles: () =>
      [...providers].flatMap(([key, { plugin }]) => loadedAuth(plugin, key.split('\0')[1], options.authJwt?.secret)),
    async refreshAuthFiles({ path, acl }, listener) {
      const plugin = providers.get(listener === undefined ? 'file' : fileKey(listener))?.plugin
      if (!(plugin instanceof FileAuth) || path === null) return false
      return await plugin.refresh(resolve(folder, path), acl && resolve(folder, acl))
    },
  }
}

function fileKey(listener: string): string {
  return `file\0${listener}`
}

async function start(auth: GuardedAuth): Promise<void> {
  try {
    await auth.start()
  } catch (cause) {
    if (cause instanceof BrokerError) throw cause
    const why = errorMessage(cause)
    throw new BrokerError('PLUGIN_FAILED', `Cannot start auth plugin "${auth.name}": ${why}`, { cause })
  }
}
