import { createHash } from 'node:crypto'
import { gzipSync } from 'node:zlib'
import { describe, expect, test } from 'vitest'
import { silentLogger } from '../../../src/base/logging.ts'
import { loadConfig } from '../../../src/config/index.ts'
import type { TenantId } from '../../../src/domain/ids.ts'
import { formatDetails } from '../../../src/features/cluster/cli/status-details.ts'
import { compareSettings } from '../../../src/runtime/settings/compare.ts'
import { reportOf, type SettingsReport } from '../../../src/runtime/settings/report.ts'
import { decodeReport, encodeReport } from '../../../src/runtime/settings/report-codec.ts'
import { SettingsSource } from '../../../src/tenant/index.ts'

const MACHINE = { hostName: 'a', memoryBytes: 2 ** 33, cores: 4 }
const load = (settings: string, machine = MACHINE) =>
  loadConfig({ file: null, settings: settings.split(' ').filter(Boolean), environment: {}, machine })
const report = (settings = '') => reportOf(load(settings))
const gossiped = (sent: SettingsReport) => decodeReport(Buffer.concat(encodeReport(sent)))!
const compare = (...reports: SettingsReport[]) =>
  compareSettings(reports.map((each, at) => ({ name: `n${at + 1}`, report: gossiped(each) })))
const keysOf = (...reports: SettingsReport[]) => compare(...reports).differences.map(({ key }) => key)

const ONE_LISTENER = 'mqtt.listeners.ws.enabled=false'
const RENAMED = `${ONE_LISTENER} mqtt.listeners.tcp.enabled=false mqtt.listeners.other.port=1`

describe('comparison', () => {
  test('status names the key, the values and the nodes', () => {
    const usual = report(`${ONE_LISTENER} plugins.auth=builtin`)
    const settings = compare(usual, usual, usual, report('retain.replicas=1 tenants.default.queueMessagesMax=5'))
    expect(formatDetails([], { settings }).trimEnd().split('\n')).toEqual(
      [
        'mqtt.listeners.tcp.auth (or plugins.auth) is builtin on n1, n2, n3; none on n4',
        'retain.replicas is 3 on n1, n2, n3; 1 on n4',
        'tenants.default.queueMessagesMax is 0 on n1, n2, n3; 5 on n4',
      ].map((text) => `  differs    ${text}: configure the same value on every node`),
    )
  })

  test.each([
    ['plugins.auth=builtin', RENAMED, 'mqtt.listeners.*.auth'],
    ['plugins.auth=builtin', 'plugins.auth=builtin mqtt.listeners.ws.auth=none', 'mqtt.listeners.ws.auth'],
    ['', 'tenants.acme.durability=none', 'tenants.acme.durability'],
    ['streams.s.filters=a', 'streams.s.filters=a streams.s.retentionMs=1h', 'streams.s.retentionMs'],
    ['groups.g.filter=a', 'groups.g.filter=a groups.g.messagesMax=5', 'groups.g.messagesMax'],
    [
      'connectors.c.type=http connectors.c.url=http://127.0.0.1 connectors.c.out.0.filter=a',
      'connectors.c.type=http connectors.c.url=http://127.0.0.1 connectors.c.out.0.filter=a connectors.c.backlog.messagesMax=5',
      'connectors.c.backlog.messagesMax',
    ],
  ])('"%s" and "%s" differ in %s', (a, b, key) => {
    expect(keysOf(report(a), report(b))).toEqual([key])
  })

  test.each([
    ['', `${RENAMED} node.name=b node.zone=z node.data=/b rpc.port=2 log.level=warn node.workers=auto`],
    ['plugins.auth=file plugins.authFile.path=/a', 'plugins.auth=file plugins.authFile.path=/b'],
    ['plugins.auth=/a/auth.js', 'plugins.auth=/b/auth.js'],
    ['plugins.auth=builtin', `${ONE_LISTENER} mqtt.listeners.tcp.auth=builtin`],
    ['plugins.auth=builtin tenants.default.maximumQos=1', 'node.roles=dist,inbox,retain'],
    ['retain.replicas=5', 'node.roles=mqtt,inbox'],
    ['plugins.authJwt.issuer=unused', ''],
    ['tenants.acme.queueMessagesMax=0', ''],
    ['tenants.acme.orderedGroups=a,b', 'tenants.acme.orderedGroups=b,a'],
  ])('"%s" and "%s" do not differ, even on unequal machines', (a, b) => {
    expect(keysOf(report(a), reportOf(load(b, { hostName: 'b', memoryBytes: 2 ** 31, cores: 1 })))).toEqual([])
  })

  test('keys that one release lacks do not differ', () => {
    const newer = { values: { 'new.key': 1 }, defaults: { newLimit: 1 }, tenants: { acme: { newLimit: 2 } } }
    expect(keysOf(report(), newer)).toEqual([])
  })
})

describe('the report', () => {
  test("has a connector's default policy", () => {
    const { values } = report('connectors.c.type=http connectors.c.url=http://127.0.0.1 connectors.c.out.0.filter=a')
    expect(values['connectors.c.backlog.whenFull']).toBe('backpressure')
  })

  test('does not depend on any secret', () => {
    const withSecret = (secret: string) => {
      const { config } = load(
        `cluster.secret=${secret} api.token=${secret} plugins.auth=jwt ` +
          `plugins.authJwt.algorithms=HS256 plugins.authJwt.secret=${secret} ` +
          `plugins.authJwt.issuer=${secret} tenants.acme.orderedGroups=${secret} mqtt.listeners.ws.auth=http ` +
          `plugins.authHttp.url=http://127.0.0.1/${secret} plugins.authHttp.checkUrl=http://127.0.0.1/${secret}`,
      )
      return reportOf({ config, hidden: new Set(['plugins.authJwt.issuer', 'tenants.acme.orderedGroups']) })
    }
    expect(withSecret('a'.repeat(64))).toEqual(withSecret('b'.repeat(64)))
  })

  const withTenants = (length: number, queueMessagesMax: number): SettingsReport => {
    const names = Array.from({ length }, (_, at) => createHash('md5').update(String(at)).digest('hex'))
    return { ...report(), tenants: Object.fromEntries(names.map((name) => [name, { queueMessagesMax }])) }
  }

  test('holds 5,000 tenants, whose differences are counted', () => {
    const { differing, differences } = compare(withTenants(5_000, 1), report('retain.replicas=1'))
    expect([differing, differences.length, differences[0]!.key]).toEqual([5_001, 20, 'retain.replicas'])
  })

  test('replaces too many tenants with a checksum', () => {
    const large = withTenants(8_000, 1)
    expect(encodeReport(large)).toHaveLength(1)
    expect([keysOf(large, large), keysOf(large, withTenants(8_000, 2))]).toEqual([[], ['tenants']])
  })

  test('is read in its first format, and ignored if it is incomplete or malformed', () => {
    const json = '{"values":{"retain.replicas":3},"defaults":{"presence":false},"tenants":{"a":{"presence":true}}}'
    expect(decodeReport(gzipSync(json))).toEqual(JSON.parse(json))
    const malformed = ['null', '{}', json.replace('3', '{}'), json.replace('{"presence":true}', 'null')]
    for (const bytes of [gzipSync(json).subarray(0, -1), ...malformed.map((text) => gzipSync(text))])
      expect(decodeReport(bytes)).toBeNull()
  })
})

describe("a peer's tenant settings", () => {
  const acme = 'acme' as TenantId
  const sourceOf = (own: string, peer: string) => {
    const prefixed = (text: string) => text.replaceAll(/\S+/g, 'tenants.$&')
    const settings = new SettingsSource({
      configured: load(prefixed(own)).config.tenants,
      plugin: null,
      logger: silentLogger,
    })
    settings.of(acme)
    settings.configurePeers([report(prefixed(peer))])
    return settings
  }

  test.each([
    ['default.queueMessagesMax=5', '', { queueMessagesMax: 0, groupQueueMessagesMax: 0 }],
    ['default.queueMessagesMax=5', 'acme.queueMessagesMax=5', { queueMessagesMax: 5, groupQueueMessagesMax: 5 }],
    ['acme.queueBytesMax=1Gi', 'acme.queueBytesMax=2Gi acme.maximumQos=0', { queueBytesMax: 2 ** 31, maximumQos: 2 }],
    ['', 'default.groupQueueDropPolicy=refuse', { groupQueueDropPolicy: 'refuse', queueDropPolicy: 'auto' }],
    ['acme.groupMembersMax=2', 'acme.groupMembersMax=0', { groupMembersMax: 0 }],
    ['acme.presenceClientIds=a', 'acme.presence=true acme.presenceClientIds=b', { presenceClientIds: ['a', 'b'] }],
    ['acme.presenceClientIds=a', 'acme.presence=true', { presenceClientIds: [] }],
    ['acme.presenceClientIds=a', '', { presenceClientIds: ['a'] }],
  ])('"%s" beside "%s" gives %j', (own, peer, expected) => {
    expect(sourceOf(own, peer).of(acme)).toMatchObject(expected)
  })

  test('yield to a command, and end with the peer', () => {
    const settings = sourceOf('default.queueMessagesMax=5', 'acme.queueMessagesMax=50')
    settings.set(acme, { queueMessagesMax: 2 })
    expect(settings.of(acme).queueMessagesMax).toBe(2)
    settings.set(acme, null)
    settings.configurePeers([])
    expect(settings.of(acme).queueMessagesMax).toBe(5)
  })
})
