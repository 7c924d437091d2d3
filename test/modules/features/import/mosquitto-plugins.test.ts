import { expect, test } from 'vitest'
import type { Conversion } from '../../../../src/features/import/conversion.ts'
import { DYNAMIC_SECURITY, fixture, fromMosquitto, notesOf, problemsOf } from './convert.ts'

const FILES = {
  passwd: fixture('passwd'),
  other: fixture('passwd').replace('alice', 'carol'),
  acl: fixture('acl'),
  'dynsec.json': '{}',
}
const passwords = (load: string, file = 'passwd') =>
  `${load} /usr/lib/mosquitto_password_file.so\nplugin_opt_password_file ${file}\n`
const acl = (load: string) => `${load} C:\\Program Files\\Mosquitto\\mosquitto_acl_file.dll\nauth_opt_acl_file acl\n`

function resultOf(text: string) {
  const { config, files, notes }: Conversion = fromMosquitto(text, FILES)
  files.delete('cluster.secret')
  return { config, files, notes: notes.map(({ kind, text }) => [kind, text]) }
}

test.each([
  ['plugin', `listener 1883\n${passwords('plugin')}${acl('plugin')}`],
  ['global_plugin', `per_listener_settings true\n${passwords('global_plugin')}${acl('global_plugin')}listener 1883`],
  ['plugin_use', `${passwords('plugin_load p')}${acl('plugin_load a')}listener 1883\nplugin_use p\nplugin_use a`],
])('the file plugins with %s give the same result as password_file and acl_file', (_, text) => {
  expect(resultOf(text)).toEqual(resultOf('listener 1883\npassword_file passwd\nacl_file acl'))
})

test('each listener gets the plugins that it uses, with their own options', () => {
  const loaded = passwords('plugin_load staff') + passwords('plugin_load guests', 'other') + acl('plugin_load rules')
  const used = `listener 1\nplugin_use staff\nplugin_use rules\nlistener 2\nplugin_use guests
    listener 3 127.0.0.1\nlistener_allow_anonymous true`
  const before = `per_listener_settings true\nlistener 1\npassword_file passwd\nacl_file acl\nlistener 2\npassword_file other
    listener 3 127.0.0.1\nallow_anonymous true`
  const result = resultOf(loaded + used)
  expect(result).toEqual(resultOf(before))
  expect(result.files.get('users-2.passwd')).toMatch(/^carol:/)
})

test('dynamic security works with plugin_load', () => {
  const text = `${DYNAMIC_SECURITY.replace('plugin ', 'plugin_load d ')}listener 1\nplugin_use d`
  expect(resultOf(text)).toEqual(resultOf(`listener 1\n${DYNAMIC_SECURITY}`))
})

test('of two password files, the one that mosquitto consults first applies', () => {
  const text = `${passwords('plugin_load p', 'other')}listener 1\nplugin_use p\n${passwords('global_plugin')}`
  const conversion = fromMosquitto(text, FILES)
  expect(conversion.files.get('users.passwd')).toBe(FILES.passwd)
  expect(conversion.notes.filter(({ kind }) => kind === 'unconverted')).toMatchObject([{ where: 'mosquitto.conf:2' }])
})

test('users of dynamic security that a password plugin kept out are reported', () => {
  const permissive = (text: string) => notesOf(fromMosquitto(`listener 1\n${text}`, FILES), 'permissive')
  expect(permissive(passwords('plugin') + DYNAMIC_SECURITY)).toContain('plugin_opt_config_file')
  expect(permissive(DYNAMIC_SECURITY + passwords('plugin'))).not.toContain('plugin_opt_config_file')
})

test('an unknown plugin disables only the listeners that use it, even if it has a known option', () => {
  const text = 'plugin_load x own.so\nplugin_opt_password_file passwd\nlistener 1\nplugin_use x\nlistener 2'
  const conversion = fromMosquitto(text, FILES)
  expect(conversion.config).toMatchObject({ mqtt: { listeners: { tcp: { enabled: false } } } })
  expect(conversion.config).not.toHaveProperty('mqtt.listeners.tcp-2.enabled')
  expect(conversion.files.get('users.passwd')).toBe('')
  expect(notesOf(conversion, 'unconverted')).toEqual(['plugin_load', 'plugin_opt_password_file'])
})

test('plugins that decide no access leave the listener enabled', () => {
  const others = 'plugin mosquitto_persist_sqlite.so\nplugin_opt_sync off\nplugin mosquitto_sparkplug_aware.so\n'
  const conversion = fromMosquitto(`listener 1\n${others}${passwords('plugin_load unused', 'missing')}`)
  expect(conversion.config).not.toHaveProperty('mqtt.listeners.tcp.enabled')
  expect(conversion.config).toHaveProperty('tenants.default.sparkplugAware', true)
  expect(notesOf(conversion, 'unconverted')).toEqual(['plugin'])
  expect(notesOf(conversion, 'unneeded')).toEqual(['plugin_load'])
  expect(problemsOf(conversion)).toEqual([])
})

test.each([
  ['listener 1\nplugin_use p', 'mosquitto.conf:2: plugin_use: no earlier plugin_load line has this name'],
  ['plugin_load p', 'expected a name and a path'],
  ['plugin_load p a.so\nplugin_load p b.so', 'another plugin has this name'],
  ['plugin mosquitto_password_file.so', 'plugin_opt_password_file is missing'],
])('%j is refused with its cause', (text, message) => {
  expect(() => fromMosquitto(text)).toThrow(message)
})
