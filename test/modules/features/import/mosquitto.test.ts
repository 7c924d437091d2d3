import * as fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import { TopicTemplate } from '../../../../src/auth/acl-template.ts'
import { parseStoredPassword, verifyPassword } from '../../../../src/auth/password.ts'
import { topicMatches } from '../../../../src/domain/topic.ts'
import { formatConfig } from '../../../../src/features/import/cli/run.ts'
import type { ConfigTree, Conversion } from '../../../../src/features/import/conversion.ts'
import { fuzz } from '../../../faults/fuzz/fuzz.ts'
import { target as dynamicSecurityTarget } from '../../../faults/fuzz/targets/dynamic-security.ts'
import { target as confTarget } from '../../../faults/fuzz/targets/mosquitto-conf.ts'
import { DYNAMIC_SECURITY, fixture, fromDynamicSecurity, fromMosquitto, notesOf, problemsOf } from './convert.ts'

const FILES = Object.fromEntries(
  ['passwd', 'acl', 'conf.d/bridge.conf', 'conf.d/websockets.conf'].map((name) => [name, fixture(name)]),
)
const TLS = 'listener 8883 0.0.0.0\ncertfile c.pem\nkeyfile k.pem\n'
const MUTUAL_TLS = `${TLS}cafile ca.pem\nrequire_certificate true\n`
const BRIDGE = 'connection b\naddress remote\n'

function listenersOf({ config }: Conversion): ConfigTree[] {
  const { listeners } = config.mqtt as { listeners: Record<string, ConfigTree> }
  return Object.values(listeners).filter(({ enabled }) => enabled !== false)
}

describe('mosquitto.conf', () => {
  test('listeners, limits, bridges, users and included files are converted', () => {
    const conversion = fromMosquitto(fixture('mosquitto.conf'), FILES)
    expect(problemsOf(conversion)).toEqual([])
    expect(conversion.config).toMatchObject({
      mqtt: {
        listeners: { tcp: { host: '127.0.0.1', port: 1883, connectionsMax: 100 }, ws: { port: 9001, path: '*' } },
      },
      plugins: {
        auth: 'file',
        authFile: { path: '/new/users.passwd', acl: '/new/mosquitto.acl', guests: 'anonymous' },
      },
      tenants: {
        default: {
          overlappingSubscriptions: 'copy-each',
          queueMessagesMax: 500,
          packetBytesMax: 2_000_000,
          sessionExpirySecondsMax: 14 * 86_400,
        },
      },
      connectors: {
        cloud: {
          url: ['mqtt://cloud.example.org:1884', 'mqtt://backup.example.org:1883'],
          protocol: '3.1.1',
          clientId: 'site1',
          out: [{ filter: 'sensors/#', qos: 1, remotePrefix: 'site1/', resendRetained: true }],
          in: [{ filter: 'commands/#', qos: 1, localPrefix: 'local/', remotePrefix: 'site1/' }],
        },
      },
    })
    expect(conversion.files.get('bridge-cloud.password')).toMatch(/^s3cret \$\{HOME\}\n$/)
    expect(conversion.files.get('mosquitto.acl')).toBe(FILES.acl)
    expect(conversion.files.get('users.passwd')).toBe(FILES.passwd)
    expect(notesOf(conversion, 'unconverted')).toEqual(['upgrade_outgoing_qos'])
    expect(notesOf(conversion, 'unneeded')).toEqual(['pid_file', 'log_dest'])
    expect(JSON.stringify([conversion.notes, conversion.config])).not.toContain('s3cret')
  })

  test.each([
    ['', { auth: 'none' }, '127.0.0.1'],
    ['listener 1883', { auth: 'file', authFile: { path: '/new/users.passwd' } }, '0.0.0.0'],
    ['port 1883\nallow_anonymous true', { auth: 'none', authNone: { beyondLoopback: true } }, '0.0.0.0'],
  ])('%j lets in the clients that mosquitto 2 lets in', (text, plugins, host) => {
    const { config } = fromMosquitto(text)
    expect(config.plugins).toEqual({ tenantFromUser: false, ...plugins })
    expect(config.mqtt).toMatchObject({ listeners: { tcp: { host }, ws: { enabled: false } } })
  })

  test.each([
    ['listener 1883', ['::']],
    ['listener 1883\nsocket_domain ipv4', ['0.0.0.0']],
    ['listener 1883 localhost', ['127.0.0.1', '::1']],
    ['', ['127.0.0.1', '::1']],
    ['listener 1883 0.0.0.0\nlistener 1883 ::', ['0.0.0.0', '::']],
    ['listener 1883 ::0\nlistener 1883 127.0.0.1', ['::', '127.0.0.1']],
    ['listener 1883\nsocket_domain ipv6\nlistener 1883\nsocket_domain ipv4', ['::', '0.0.0.0']],
    ['listener 1 localhost\nsocket_domain ipv4\nlistener 1 localhost\nsocket_domain ipv6', ['127.0.0.1', '::1']],
    ['listener 1883 eth0', ['192.0.2.1', '2001:db8::1']],
    ['listener 1883\nbind_interface eth0', ['192.0.2.1', '2001:db8::1']],
    ['listener 1883\nbind_interface lo\nsocket_domain ipv4', ['127.0.0.1']],
    ['listener 1883 192.0.2.2\nbind_interface eth0', ['192.0.2.2']],
    ['listener 1883 0.0.0.0\nbind_interface eth0', ['192.0.2.1']],
    ['listener 1883 localhost\nbind_interface lo', ['127.0.0.1', '::1']],
    ['listener 1883 127.0.0.1\nbind_interface eth0', []],
    ['allow_anonymous true\nlistener 1883 fe80::1%eth0', ['fe80::1%eth0']],
    ['listener 0 /run/mqtt.sock\nprotocol websockets', []],
  ])('on a machine with IPv6, %j listens on %j', (text, hosts) => {
    const conversion = fromMosquitto(text, {}, true)
    expect(listenersOf(conversion).map(({ host }) => host)).toEqual(hosts)
    expect(problemsOf(conversion)).toEqual([])
  })

  test.each([
    [`${TLS}tls_version tlsv1.1`, 'tls_version'],
    ['max_packet_size 20000000', 'max_packet_size'],
    ['allow_anonymous false', 'allow_anonymous'],
    [`${BRIDGE}topic a\nbridge_protocol_version mqttv31`, 'bridge_protocol_version'],
    [`${BRIDGE}topic $SYS/broker/# out`, 'topic'],
    [`${BRIDGE}topic $SYS/broker/# in`, 'topic'],
    [`${BRIDGE}topic a/+/c in\ntopic a/b/+ in`, 'topic'],
    [`${BRIDGE}topic # in 0 "" site/`, 'topic'],
  ])('%j can lock out a client or lose a message, and is reported as not converted', (text, name) => {
    expect(notesOf(fromMosquitto(text), 'unconverted')).toEqual([name])
  })

  test('no limit refuses a message that mosquitto accepted', () => {
    const { config } = fromMosquitto('message_size_limit 2000\nlistener 1\nmax_qos 0\nlistener 2')
    expect(config.tenants).toMatchObject({
      default: { maximumQos: 2, packetBytesMax: 2000 + 65_536, topicLevelsMax: 201 },
    })
  })

  test('a comment is not part of the name or the client id of a bridge', () => {
    const { config } = fromMosquitto('connection up # the hub\naddress remote\ntopic a')
    expect(config.connectors).toMatchObject({ up: { clientId: 'host.up' } })
  })

  test.each([
    ['topic status/+ in "" ""', { filter: 'status/+', qos: 0 }],
    ['topic status/+ in 1 "" ""', { filter: 'status/+', qos: 1 }],
    ['topic status/+ in "" local/ ""', { filter: 'status/+', qos: 0, localPrefix: 'local/' }],
    ['topic "hall 1/+" in 1 "" site/', { filter: 'hall 1/+', qos: 1, remotePrefix: 'site/' }],
  ])('%s is read as mosquitto reads it', (line, rule) => {
    expect(fromMosquitto(BRIDGE + line).config).toHaveProperty('connectors.b.in', [rule])
  })

  test('use_username_as_clientid applies to its listener only', () => {
    const conversion = fromMosquitto('listener 1\nuse_username_as_clientid true\nlistener 2')
    expect(listenersOf(conversion).map(({ clientIdFromUser }) => clientIdFromUser)).toEqual([true, undefined])
    expect([...problemsOf(conversion), ...notesOf(conversion, 'unconverted')]).toEqual([])
  })

  test.each(['mqttv311', 'mqttv50'])('a bridge with %s keeps its cleansession', (version) => {
    const bridgeOf = (lines: string) => {
      const conversion = fromMosquitto(`${BRIDGE}bridge_protocol_version ${version}\ntopic down/# in 1\n${lines}`)
      expect(problemsOf(conversion)).toEqual([])
      return conversion.bridges[0]!.definition
    }
    expect(bridgeOf('cleansession true')).toMatchObject({ cleanSession: true })
    expect(bridgeOf('cleansession false')).toMatchObject({ cleanSession: false })
    expect(bridgeOf('')).toMatchObject({ cleanSession: false })
  })

  test('of two inbound topics, the one that covers the other is kept, with the higher QoS', () => {
    const conversion = fromMosquitto(`${BRIDGE}topic a/b in 1\ntopic a/# in 0\ntopic a/c in 0`)
    expect(conversion.config.connectors).toMatchObject({ b: { in: [{ filter: 'a/#', qos: 1 }] } })
    expect(notesOf(conversion, 'unconverted')).toEqual([])
  })

  test('client certificates keep their CA and CRL', () => {
    const conversion = fromMosquitto(`${MUTUAL_TLS}crlfile crl.pem\nuse_identity_as_username true`)
    const tls = { ca: '/old/ca.pem', crl: '/old/crl.pem', requireClientCert: true, userFromCert: 'cn' }
    expect(conversion.config.mqtt).toMatchObject({ listeners: { tcp: { enabled: false }, tls: { type: 'tls', tls } } })
    expect(problemsOf(conversion)).toEqual([])
  })

  test.each([
    'mount_point a/',
    'psk_hint x',
    'bind_interface eth1',
    'use_subject_as_username true',
    'plugin go-auth.so',
  ])('%s disables the listener', (line) => {
    const conversion = fromMosquitto(`allow_anonymous true\n${MUTUAL_TLS}${line}`)
    expect(conversion.config.mqtt).toMatchObject({ listeners: { tls: { enabled: false } } })
    expect(notesOf(conversion, 'unconverted')).toEqual([line.split(' ')[0]])
  })

  test('the report names the replacement of mosquitto-go-auth', () => {
    expect(JSON.stringify(fromMosquitto('auth_plugin /mosquitto/go-auth.so').notes)).toContain('plugins.auth: postgres')
  })

  test.each(['clientid_prefixes a', 'allow_zero_length_clientid false', 'max_packet_size 100', 'max_keepalive 60'])(
    '%s is reported as more permissive',
    (line) => {
      expect(notesOf(fromMosquitto(TLS + line), 'permissive')).toEqual([line.split(' ')[0]])
    },
  )

  test('with per_listener_settings, each listener keeps its own users and ACL', () => {
    const conversion = fromMosquitto(
      `per_listener_settings true
      listener 1 127.0.0.1
      allow_anonymous true
      listener 2 0.0.0.0
      password_file passwd
      acl_file acl
      listener 3 0.0.0.0
      password_file other
      acl_file acl
      listener 4 0.0.0.0
      allow_anonymous true
      acl_file acl`,
      { ...FILES, other: FILES.passwd!.replace('alice', 'carol') },
    )
    const acl = '/new/mosquitto.acl'
    expect(conversion.config.plugins).toMatchObject({ auth: 'file', authFile: { path: '/new/users.passwd', acl } })
    expect(listenersOf(conversion).map(({ auth, authFile }) => [auth, authFile])).toEqual([
      ['none', undefined],
      [undefined, undefined],
      ['file', { path: '/new/users-2.passwd', acl }],
      ['file', { path: '/new/users-3.passwd', acl, guests: 'unlisted' }],
    ])
    expect(conversion.files.get('users-2.passwd')).toMatch(/^carol:/)
    expect([...problemsOf(conversion), ...notesOf(conversion, 'unconverted')]).toEqual([])
  })

  test('an unusable password line and the earlier line of a duplicate user are reported, without a password', () => {
    const hash = FILES.passwd!.split(/[:\n]/)[1]
    const passwd = `${FILES.passwd}carol:plain-secret\nacme/alice:${hash}\nbob:${hash}\n`
    const conversion = fromMosquitto('listener 1\npassword_file passwd', { passwd })
    expect(conversion.files.get('users.passwd')).toBe(`alice:${hash}\nbob:${hash}\nacme/alice:${hash}\n`)
    expect(conversion.notes.filter(({ kind }) => kind === 'unconverted')).toMatchObject([
      { name: 'user carol' },
      { name: 'user bob', where: '/old/passwd:2', text: expect.stringContaining('the password on line 5 applies') },
    ])
    expect(JSON.stringify(conversion.notes)).not.toContain('plain-secret')
  })

  test('a bridge with TLS-PSK is left out instead of losing its encryption', () => {
    expect(fromMosquitto(`${BRIDGE}topic #\nbridge_psk 00`).config.connectors).toBeUndefined()
  })

  test('a value never becomes a reference to a variable', () => {
    const username = ['$', '{HOME}'].join('')
    const text = formatConfig('mosquitto', fromMosquitto(`${BRIDGE}topic #\nusername ${username}`))
    expect(text).toContain(`username: $${username}`)
  })

  test.each([
    ['\nlistener x', 'mosquitto.conf:2: listener: expected a whole number from 0 to 65535'],
    ['allow_anonymous yes', 'allow_anonymous: expected one of true, false'],
    ['password_file none', 'password_file: cannot read "/old/none": there is no such file'],
    ['acl_file passwd', '/old/passwd'],
    ['topic a', 'must follow a connection line'],
    [`${BRIDGE}topic a/#/b`, 'valid topic filter'],
    ['acl_file acl\nper_listener_settings true', 'it must come before acl_file'],
    ['mqtt:\n  listeners:', 'mosquitto.conf:1: not a mosquitto directive'],
  ])('%j is refused with its cause', (text, message) => {
    expect(() => fromMosquitto(text, FILES)).toThrow(message)
  })

  test('every mutated file gives a result or a clear error', async () => {
    for (const target of [confTarget, dynamicSecurityTarget]) {
      const { accepted, rejected } = await fuzz(target, { seeds: 200 })
      expect(Math.min(accepted, rejected)).toBeGreaterThan(5)
    }
  })
})

/** Evaluates the converted roles of a user for one topic. The first match wins. */
function allows({ users, roles }: Conversion, name: string, action: string, topic: string): boolean {
  const rules = users
    .find((user) => user.name === name)!
    .roles.flatMap((role) => roles.find((each) => each.name === role)!.rules)
  const subject = { tenant: 'default', user: name, clientId: 'c' }
  const decisive = rules.find((rule) => {
    const filters = rule.topics.map((text) => (TopicTemplate.parse(text) as TopicTemplate).fill(subject, rule.effect)!)
    return rule.action === action && filters.some((filter) => topicMatches(filter, topic))
  })
  return decisive?.effect === 'allow'
}

describe('dynamic security', () => {
  test("users, groups and roles of mosquitto_ctrl's file keep their passwords and access", async () => {
    const conversion = fromDynamicSecurity(fixture('dynamic-security.json'))
    expect(problemsOf(conversion)).toEqual([])
    expect(conversion.users).toMatchObject([
      { name: 'admin', roles: ['admin'] },
      { name: 'alice', roles: ['news+plant'], disabled: false, clientId: null },
      { name: 'bob', roles: ['muted+news+plant'] },
      { name: 'carol', roles: ['plant'], clientId: 'carol-1' },
      { name: 'dave', disabled: true },
    ])
    const hash = parseStoredPassword(conversion.users[1]!.passwordHash!)!
    expect(await verifyPassword(hash, Buffer.from('alice-pw'))).toBe(true)
    expect(conversion.roles[0]).toEqual({ tenant: 'default', name: 'default', rules: [] })
    const topics = ['plant/line1/a', 'plant/line2/a', 'plant/keys', 'news/a']
    expect(topics.map((topic) => allows(conversion, 'bob', 'publish', topic))).toEqual([false, true, false, false])
    expect(topics.map((topic) => allows(conversion, 'bob', 'subscribe', topic))).toEqual([true, true, false, true])
  })

  test('a user name keeps its slash, and a listener with another file is disabled', () => {
    const json = JSON.stringify({ clients: [{ username: 'site/anna' }] })
    const other = DYNAMIC_SECURITY.replace('dynsec', 'other')
    const text = `per_listener_settings true\nlistener 1\n${DYNAMIC_SECURITY}listener 2\n${other}`
    const conversion = fromMosquitto(text, { 'dynsec.json': json, 'other.json': '{}' })
    expect(conversion.users).toMatchObject([{ tenant: 'default', name: 'site/anna' }])
    expect(listenersOf(conversion).map(({ port }) => port)).toEqual([1])
    expect(notesOf(conversion, 'unconverted')).toContain('plugin_opt_config_file')
  })

  test('a deny rule that cannot be converted is reported as more permissive', () => {
    const acls = [{ acltype: 'subscribeLiteral', topic: '#', allow: false }]
    const json = JSON.stringify({ defaultACLAccess: { unsubscribe: true }, roles: [{ rolename: 'r', acls }] })
    expect(notesOf(fromDynamicSecurity(json), 'permissive')).toContain('role r')
  })

  test('a syntax error does not quote the file', () => {
    const convert = () => fromMosquitto(DYNAMIC_SECURITY, { 'dynsec.json': '{\n"password": "secret" x' })
    expect(convert).toThrow(/^\/old\/dynsec.json:2: dynamic security: the file is not valid JSON$/)
  })

  test('for any roles, a user may publish and receive exactly what mosquitto allows', async () => {
    const levels = (...choices: string[]) => fc.array(fc.constantFrom(...choices), { minLength: 1, maxLength: 2 })
    const filter = fc
      .tuple(levels('a', '%u', '+'), fc.constantFrom('', '/#'))
      .map(([parts, end]) => parts.join('/') + end)
    const acl = fc.record({
      acltype: fc.constantFrom('publishClientSend', 'publishClientReceive', 'subscribePattern'),
      topic: fc.oneof(filter, fc.constant('#')),
      allow: fc.boolean(),
      priority: fc.nat(2),
    })
    const access = fc.record({
      publishClientSend: fc.boolean(),
      publishClientReceive: fc.boolean(),
      subscribe: fc.boolean(),
    })
    const topics = ['a', '%u', 'u', 'a/a', 'a/%u', 'a/u', 'u/a', '%u/a', 'a/a/a', 'u/u/u']
    const property = fc.property(
      fc.array(fc.array(acl, { maxLength: 5 }), { maxLength: 3 }),
      access,
      (lists, defaults) => {
        const roles = lists.map((acls, index) => ({ rolename: `r${index}`, acls }))
        const clients = [{ username: 'u', roles: roles.map(({ rolename }, priority) => ({ rolename, priority })) }]
        const conversion = fromDynamicSecurity(JSON.stringify({ defaultACLAccess: defaults, roles, clients }))
        const ordered = lists.toReversed().flatMap((acls) => acls.toSorted((a, b) => b.priority - a.priority))
        for (const topic of topics) {
          const decide = (type: string) =>
            ordered.find((each) => each.acltype === type && topicMatches(each.topic, topic))?.allow
          const reads =
            (decide('subscribePattern') ?? defaults.subscribe) &&
            (decide('publishClientReceive') ?? defaults.publishClientReceive)
          expect(allows(conversion, 'u', 'publish', topic)).toBe(
            decide('publishClientSend') ?? defaults.publishClientSend,
          )
          expect(allows(conversion, 'u', 'subscribe', topic)).toBe(reads)
        }
      },
    )
    await fc.assert(property, { numRuns: 300 })
  })
})
