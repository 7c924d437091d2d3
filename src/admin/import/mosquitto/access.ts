import { stringify } from 'yaml'
import { parseStoredPassword } from '../../../auth/password.ts'
import { parseAclFile } from '../../../auth/users-file.ts'
import { isLoopback } from '../../../base/io/loopback.ts'
import { type Conversion, invalidSource } from '../conversion.ts'
import { type Directive, pathOf, type Section } from './directives.ts'
import { convertDynamicSecurity, SLASH_IN_NAME } from './dynamic-security.ts'
import { disableListener, type Listener } from './listeners.ts'

/** Who may connect to a listener, and what they may do. */
interface Policy {
  anonymous: boolean
  passwords: Directive | undefined
  acl: Directive | undefined
  /** The directive that names the JSON file of the dynamic-security plugin. */
  dynamicSecurity: Directive | undefined
  /**
   * The line of `mosquitto.conf` that loads a plugin other than dynamic-security, if any. The import cannot tell which
   * clients such a plugin would deny.
   */
  plugin: Directive | undefined
}

/**
 * Converts mosquitto's authentication and ACL settings. With `per_listener_settings`, each listener has its own policy,
 * but FlockMQ has only one per node, so the strictest is chosen. A listener is disabled if the chosen policy would
 * allow something that its own policy did not.
 */
export function convertAccess(
  listeners: readonly Listener[],
  { global, perListener, localOnly }: { global: Section; perListener: boolean; localOnly: boolean },
  conversion: Conversion,
): void {
  const policies = new Map<Listener, Policy>()
  for (const listener of listeners) {
    const policy = readPolicy(perListener ? listener.section : global, global, localOnly)
    policy.anonymous = listener.section.flag('listener_allow_anonymous') ?? policy.anonymous
    policy.plugin ??= listener.section.take('plugin_use')
    policies.set(listener, policy)
    if (policy.plugin === undefined) continue
    const reason = 'FlockMQ cannot load mosquitto plugins; choose a plugins.auth that replaces this one'
    disableListener(listener, policy.plugin, reason, conversion)
  }
  const isEnabled = (listener: Listener) => listener.config.enabled !== false
  const rank = (listener: Listener) => {
    const { anonymous, passwords, acl, dynamicSecurity } = policies.get(listener)!
    const checks = (passwords || dynamicSecurity ? 4 : 0) + (acl || dynamicSecurity ? 2 : 0) + (anonymous ? 0 : 1)
    return (isEnabled(listener) ? 8 : 0) + checks
  }
  const strictest = listeners.reduce((best, listener) => (rank(listener) > rank(best) ? listener : best))
  const chosen = policies.get(strictest)!
  for (const [listener, own] of policies) {
    const difference = compare(chosen, own, listener.certificateLogin)
    const text = `FlockMQ applies the users and the ACL of ${strictest.name} to all listeners`
    if (difference === 'stricter') conversion.note('changed', listener.subject, `allows less than before: ${text}`)
    if (difference === 'other')
      disableListener(listener, listener.subject, `${text}, but this listener had different ones`, conversion)
  }
  if (chosen.acl ?? chosen.dynamicSecurity) {
    const subject = global.take('check_retain_source') ?? { ...strictest.subject, name: 'check_retain_source' }
    if (global.flag('check_retain_source') !== false) {
      conversion.note('permissive', subject, 'a retained message is still delivered after its publisher loses access')
    }
  }
  if (chosen.dynamicSecurity) useDynamicSecurity(chosen, conversion)
  else if (!isOpen(chosen) || chosen.plugin) useFiles(chosen, strictest, conversion)
  else {
    conversion.set('plugins.auth', 'none')
    if (listeners.filter(isEnabled).every(({ config }) => isLoopback(String(config.host ?? '127.0.0.1')))) return
    conversion.set('plugins.authNone.beyondLoopback', true)
  }
}

function readPolicy(section: Section, global: Section, localOnly: boolean): Policy {
  const plugins = [...section.all('plugin'), ...global.all('global_plugin')]
  const isDynamicSecurity = ({ value }: Directive) => /dynamic[_-]security\.\w+$/.test(value)
  const plugin = plugins.find(isDynamicSecurity)
  const dynamicSecurity = plugin && (section.take('plugin_opt_config_file') ?? global.take('plugin_opt_config_file'))
  if (plugin && !dynamicSecurity) throw invalidSource(plugin, 'plugin_opt_config_file is missing')
  return {
    anonymous: section.flag('allow_anonymous') ?? localOnly,
    passwords: section.take('password_file'),
    acl: section.take('acl_file'),
    dynamicSecurity,
    plugin: plugins.find((each) => !isDynamicSecurity(each)),
  }
}

function isOpen({ anonymous, passwords, acl, dynamicSecurity }: Policy): boolean {
  return anonymous && !passwords && !acl && !dynamicSecurity
}

/**
 * Compares the access policy `chosen` for the imported node with one Mosquitto listener's `own` policy. Returns `other`
 * if the chosen policy might allow something that the listener denied.
 */
function compare(chosen: Policy, own: Policy, certificateLogin: boolean): 'same' | 'stricter' | 'other' {
  const same = (key: 'passwords' | 'acl' | 'dynamicSecurity') => chosen[key]?.value === own[key]?.value
  const sameRules = same('acl') && same('dynamicSecurity')
  const sameLogins = certificateLogin || (same('passwords') && chosen.anonymous === own.anonymous)
  if (sameRules && sameLogins) return 'same'
  const acceptsAll = own.anonymous && !own.passwords && !own.dynamicSecurity
  const fewerLogins = sameLogins || acceptsAll || (same('passwords') && own.anonymous)
  const fewerRights = sameRules || (!own.acl && !own.dynamicSecurity)
  const sameUsers = certificateLogin || acceptsAll || same('dynamicSecurity')
  return fewerLogins && fewerRights && sameUsers ? 'stricter' : 'other'
}

function useDynamicSecurity(policy: Policy, conversion: Conversion): void {
  const directive = policy.dynamicSecurity!
  const file = pathOf(directive, conversion)
  conversion.set('plugins.auth', 'builtin')
  convertDynamicSecurity(file, conversion.read(directive, file), conversion)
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

function useFiles({ anonymous, passwords, acl, plugin }: Policy, listener: Listener, conversion: Conversion): void {
  const users = [...(passwords ? readPasswords(passwords, conversion) : [])]
  conversion.set('plugins.auth', 'file')
  // Write the users file as YAML only if anonymous clients must be allowed. mosquitto's password file format cannot
  // express that, but loads much faster.
  const path =
    anonymous && !plugin
      ? conversion.addFile(
          'users.yml',
          stringify(
            { anonymous: 'allow', users: users.map(([name, password]) => ({ name, password })) },
            { lineWidth: 0 },
          ),
        )
      : conversion.addFile('users.passwd', users.map(([name, hash]) => `${name}:${hash}\n`).join(''))
  conversion.set('plugins.authFile.path', path)
  if (!passwords && !plugin && !listener.certificateLogin) {
    const text = anonymous
      ? 'there is no password_file, so a client that sends a user name is refused; add it with `flockmq passwd`'
      : 'there is no password_file and no allow_anonymous true, so every client is refused, as in mosquitto 2'
    conversion.note('changed', listener.subject, text)
  }
  if (acl === undefined) return
  const file = pathOf(acl, conversion)
  const text = conversion.read(acl, file)
  // mosquitto denies everything if its ACL file has no rules, but FlockMQ would not recognize such a file's format. Add
  // a rule that denies all topics, which has the same effect.
  const rules = /^[ \t]*[^#\s]/m.test(text) ? text : `${text}\ntopic deny #\n`
  parseAclFile(rules, file)
  conversion.set('plugins.authFile.acl', conversion.addFile('mosquitto.acl', rules))
}

/**
 * Reads a mosquitto password file, and returns the password hashes by user name. Lines that FlockMQ would reject or
 * interpret differently are reported and skipped.
 */
function readPasswords(directive: Directive, conversion: Conversion): Map<string, string> {
  const file = pathOf(directive, conversion)
  const users = new Map<string, string>()
  for (const [index, line] of conversion.read(directive, file).split('\n').entries()) {
    if (/^\s*(#|$)/.test(line)) continue
    const where = `${file}:${index + 1}`
    const colon = line.indexOf(':')
    const [name, hash] = [line.slice(0, Math.max(0, colon)).trim(), line.slice(colon + 1).trim()]
    const skip = (reason: string) => conversion.note('unconverted', { where, name: `user ${name}`.trim() }, reason)
    if (name === '' || /[\p{Cc}\uFFFD]/u.test(name)) skip('expected "user:hash" in UTF-8')
    else if (name.includes('/')) skip(SLASH_IN_NAME)
    else if (users.has(name)) skip('an earlier line has the same user')
    else if (parseStoredPassword(hash) === null) skip('the password is not a supported hash; run `mosquitto_passwd -U`')
    else users.set(name, hash)
  }
  if (users.size === 0) conversion.note('changed', directive, 'the file has no usable user')
  return users
}
