import { randomBytes } from 'node:crypto'
import { isDeepStrictEqual } from 'node:util'
import { isLoopback } from '../../../base/net/loopback.ts'
import type { ConfigTree, Conversion } from '../conversion.ts'
import { AccessFiles } from './access-files.ts'
import { type Directive, pathOf, type Section } from './directives.ts'
import { convertDynamicSecurity } from './dynamic-security.ts'
import { disableListener, type Listener } from './listeners.ts'
import { fileOptionOf, type Plugin, type Plugins } from './plugins.ts'

/** What applies to every listener. `localOnly` is true if the file declares none. */
interface Scope {
  global: Section
  plugins: Plugins
  perListener: boolean
  localOnly: boolean
}

/** Who may connect to a listener, and what they may do. */
interface Policy {
  anonymous: boolean
  passwords: Directive | undefined
  acl: Directive | undefined
  /** The directive that names the JSON file of the dynamic-security plugin. */
  dynamicSecurity: Directive | undefined
  /**
   * The line of `mosquitto.conf` that loads a plugin which does not come with mosquitto. The import cannot tell which
   * clients such a plugin would deny.
   */
  plugin: Directive | undefined
}

/** The options that select an auth provider, under `plugins` or in a listener. */
type Provider = { auth: 'none' | 'builtin' } | { auth: 'file'; authFile: ConfigTree }

/**
 * Converts mosquitto's authentication and ACL settings. The strictest listener's become `plugins.auth`, so that a
 * listener which is added later is protected. Each listener with other settings gets a provider of its own.
 */
export function convertAccess(listeners: readonly Listener[], scope: Scope, conversion: Conversion): void {
  const { global, localOnly } = scope
  const policies = new Map<Listener, Policy>()
  for (const listener of listeners) {
    const policy = readPolicy(listener, scope, conversion)
    policies.set(listener, policy)
    if (policy.plugin === undefined) continue
    const advice = /go-auth/.test(policy.plugin.value)
      ? 'for its postgres backend, use plugins.auth: postgres with the same queries (see docs/security/external-logins.md#users-from-postgresql)'
      : 'choose a plugins.auth that replaces this one'
    const reason = `FlockMQ cannot load mosquitto plugins; ${advice}`
    disableListener(listener, policy.plugin, reason, conversion)
  }
  const ignored = localOnly && global.takeIf('allow_anonymous', false)
  if (ignored) {
    const text = 'anonymous clients are refused, although mosquitto 2.0.11 accepts them if there is no listener'
    conversion.note('unconverted', ignored, text)
  }
  const isEnabled = (listener: Listener) => listener.config.enabled !== false
  const rank = (listener: Listener) => {
    const { anonymous, passwords, acl, dynamicSecurity } = policies.get(listener)!
    const checks = (passwords || dynamicSecurity ? 4 : 0) + (acl || dynamicSecurity ? 2 : 0) + (anonymous ? 0 : 1)
    return (isEnabled(listener) ? 8 : 0) + checks
  }
  const strictest = listeners.reduce((best, listener) => (rank(listener) > rank(best) ? listener : best))
  conversion.set('plugins.tenantFromUser', false)
  const files = new AccessFiles(conversion)
  let fallback: Provider | undefined
  let stored: Directive | undefined
  for (const listener of new Set([strictest, ...listeners])) {
    const policy = policies.get(listener)!
    const provider = providerOf(policy, files)
    if (fallback === undefined) {
      fallback = provider
      for (const [key, value] of Object.entries(provider)) conversion.set(`plugins.${key}`, value)
    } else if (!isDeepStrictEqual(provider, fallback)) Object.assign(listener.config, provider)
    const { dynamicSecurity, anonymous, passwords, plugin } = policy
    if (dynamicSecurity && stored && dynamicSecurity.value !== stored.value) {
      const reason = `FlockMQ stores one set of users, which comes from the file at ${stored.where}`
      disableListener(listener, dynamicSecurity, reason, conversion)
    } else if (dynamicSecurity) {
      const file = pathOf(dynamicSecurity, conversion)
      if (!stored) convertDynamicSecurity(file, conversion.read(dynamicSecurity, file), conversion)
      reportBesideDynamicSecurity(policy, file, conversion)
      stored ??= dynamicSecurity
    } else if (!anonymous && !passwords && !plugin && !listener.certificateLogin) {
      const text =
        'there is no password_file and no allow_anonymous true, so every client is refused, as in mosquitto 2'
      conversion.note('changed', listener.subject, text)
    }
    if (provider.auth === 'none' && isEnabled(listener) && !isLoopback(String(listener.config.host ?? '127.0.0.1'))) {
      conversion.set('plugins.authNone.beyondLoopback', true)
    }
  }
  // Without a secret, any local program could join as a node, and so avoid both the logins and the API's token.
  if (fallback?.auth !== 'none' || listeners.some(({ certificateLogin }) => certificateLogin)) {
    conversion.set('cluster.secretFile', conversion.addFile('cluster.secret', `${randomBytes(32).toString('hex')}\n`))
  }
  if ([...policies.values()].some(({ acl, dynamicSecurity }) => acl ?? dynamicSecurity)) {
    const subject = global.take('check_retain_source') ?? { ...strictest.subject, name: 'check_retain_source' }
    if (global.flag('check_retain_source') !== false) {
      conversion.note('permissive', subject, 'a retained message is still delivered after its publisher loses access')
    }
  }
}

function providerOf({ anonymous, passwords, acl, dynamicSecurity, plugin }: Policy, files: AccessFiles): Provider {
  if (dynamicSecurity) return { auth: 'builtin' }
  if (anonymous && !passwords && !acl && !plugin) return { auth: 'none' }
  const authFile: ConfigTree = { path: files.users(passwords) }
  if (acl) authFile.acl = files.acl(acl)
  // Without a password file, mosquitto accepts any user name, and applies the ACL rules of that name.
  if (anonymous && !plugin) authFile.guests = passwords ? 'anonymous' : 'unlisted'
  return { auth: 'file', authFile }
}

function readPolicy(
  listener: Listener,
  { global, plugins, perListener, localOnly }: Scope,
  conversion: Conversion,
): Policy {
  const section = perListener ? listener.section : global
  // mosquitto consults the plugins of all listeners first. In each section, `password_file` and `acl_file` come last.
  const sources = [global, listener.section].flatMap((each) => [
    ...plugins.of(each).flatMap((plugin) => (hasFile(plugin) ? { kind: plugin.kind, file: fileOptionOf(plugin) } : [])),
    ...(['password_file', 'acl_file'] as const).flatMap((kind) => {
      const file = each.take(kind)
      return file ? { kind, file } : []
    }),
  ])
  const firstOf = (kind: Plugin['kind']) => {
    const [first, ...others] = sources.filter((source) => source.kind === kind).map(({ file }) => file)
    for (const other of others.filter(({ value }) => value !== first!.value)) {
      conversion.note(
        'unconverted',
        other,
        `on the listener ${listener.name}, only the file at ${first!.where} applies`,
      )
    }
    return first
  }
  const [passwords, dynamicSecurity] = [firstOf('password_file'), firstOf('dynamic_security')]
  if (dynamicSecurity && sources.find(({ kind }) => kind !== 'acl_file')!.file === passwords) {
    conversion.note(
      'permissive',
      dynamicSecurity,
      `its users can log in, although the file at ${passwords.where} decided that`,
    )
  }
  const anonymous = section.flag('allow_anonymous') ?? localOnly
  return {
    anonymous: listener.section.flag('listener_allow_anonymous') ?? anonymous,
    passwords,
    acl: firstOf('acl_file'),
    dynamicSecurity,
    plugin: [...plugins.of(global), ...plugins.of(listener.section)].find(({ kind }) => kind === 'unknown')?.start,
  }
}

function hasFile({ kind }: Plugin): boolean {
  return kind === 'password_file' || kind === 'acl_file' || kind === 'dynamic_security'
}

/** Reports the access settings that have no effect on a listener whose users are those of dynamic security. */
function reportBesideDynamicSecurity(policy: Policy, file: string, conversion: Conversion): void {
  if (policy.anonymous) {
    conversion.note(
      'unconverted',
      { where: file, name: 'anonymous clients' },
      'anonymous clients are refused; create a user for them',
    )
  }
  if (policy.passwords) {
    conversion.note(
      'unconverted',
      policy.passwords,
      'only the users of dynamic security are converted; add the users of this file with `flockmq users import`',
    )
  }
  if (policy.acl) conversion.note('permissive', policy.acl, 'only the roles of dynamic security apply, not this file')
}
