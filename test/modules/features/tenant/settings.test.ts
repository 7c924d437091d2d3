import { describe, expect, test } from 'vitest'
import { checkAllowed } from '../../../../src/api/auth.ts'
import type { ApiRequest } from '../../../../src/api/index.ts'
import { Validation } from '../../../../src/api/validation.ts'
import { silentLogger } from '../../../../src/base/logging.ts'
import type { Clock } from '../../../../src/base/time/clock.ts'
import { BASELINE_GATES } from '../../../../src/cluster/baseline-gates.ts'
import { ALL_GATES } from '../../../../src/cluster/feature-gates.ts'
import type { TenantId } from '../../../../src/domain/ids.ts'
import { formatSettings } from '../../../../src/features/tenant/cli/settings.ts'
import { settingsRoutes } from '../../../../src/features/tenant/routes.ts'
import { type SettingList, SettingsAdmin } from '../../../../src/features/tenant/settings-admin.ts'
import type { MetaRanges } from '../../../../src/kv/controller/bootstrap.ts'
import { MetaSettings } from '../../../../src/kv/controller/meta-settings.ts'
import type { MetaCommand, MetaQuery } from '../../../../src/kv/meta/index.ts'
import { followRecords } from '../../../../src/runtime/settings/tenant-records.ts'
import { SettingsSource } from '../../../../src/tenant/index.ts'
import { host, LocalMeta } from '../../kv/meta/harness.ts'

const acme = 'acme' as TenantId
type Caller = ApiRequest['caller']
const owner: Caller = { name: 'owner', role: 'admin', tenant: null }

function formed(): LocalMeta {
  const meta = new LocalMeta().found('n1')
  meta.one({ type: 'register', host: host('n1'), incarnation: 2, features: [...BASELINE_GATES] })
  return meta
}

/**
 * One node with the settings routes. `before` runs once, between the read and the write of a change.
 * @param late whether the node's local copy of the meta range is still empty
 */
function world({ before = () => {}, late = false }: { before?: (meta: LocalMeta) => void; late?: boolean } = {}) {
  const meta = formed()
  const configured = { default: { topicAliasMax: 5 }, acme: { receiveMaximum: 20, maximumQos: 1 } } as const
  const settings = new SettingsSource({ configured, plugin: null, logger: silentLogger })
  followRecords(meta.observer, settings, silentLogger)
  let race = before
  const ranges = {
    mutate: async (_key: Uint8Array, command: MetaCommand) => {
      race(meta)
      race = () => {}
      return meta.one(command)
    },
    query: async (_key: Uint8Array, query: MetaQuery) => meta.query(query),
  } as unknown as MetaRanges
  const { observer } = late ? formed() : meta
  const limits = { packetBytesMax: 2 ** 20 }
  const impatient = {
    after: (_ms: number, due: () => void) => {
      queueMicrotask(due)
      return () => {}
    },
  } as unknown as Clock
  const gates = new MetaSettings({ meta: ranges, local: observer }, impatient)
  const desk = new SettingsAdmin({
    meta: ranges,
    state: () => observer.state,
    gates,
    settings,
    limits,
    log: silentLogger,
  })
  const routes = settingsRoutes(desk)
  const ask = async (method: string, path: string, request: { body?: unknown; caller?: Caller } = {}) => {
    const [, name] = /\/settings\/(.+)$/.exec(path) ?? []
    const [, tenant] = /^\/tenants\/([^/]+)/.exec(path) ?? []
    const place = `${tenant === undefined ? '' : '/tenants/:tenant'}/settings${name === undefined ? '' : '/:name'}`
    const route = routes.find((each) => each.method === method && each.path === place)!
    if (!('handle' in route)) throw new Error('Settings are no stream')
    const params = { ...(tenant && { tenant }), ...(name && { name }) }
    checkAllowed(request.caller ?? owner, route, params as ApiRequest['params'])
    const given = { params, query: {}, body: null, caller: owner, ...request } as ApiRequest
    return (await route.handle(await new Validation(route).check(given))) as SettingList
  }
  const set = (body: object, path = '/tenants/acme/settings') => ask('PUT', path, { body })
  return { meta, settings, ask, set }
}

const find = (list: SettingList, name: string) => list.settings.find((setting) => setting.name === name)!

describe('settings over HTTP', () => {
  test('each setting is listed with its source and allowed values', async () => {
    const { ask } = world()
    const list = await ask('GET', '/tenants/acme/settings')
    expect(list).toMatchObject({ tenant: 'acme', version: 0 })
    expect(find(list, 'receiveMaximum')).toMatchObject({
      value: 20,
      source: 'configured',
      default: 128,
      min: 1,
      max: 65_535,
      unit: 'count',
      sentence: expect.stringContaining('unacknowledged'),
    })
    expect(find(list, 'topicAliasMax')).toMatchObject({ value: 5, source: 'configured-for-all' })
    expect(find(list, 'retainEnabled')).toMatchObject({ value: true, source: 'default', type: 'boolean' })
    expect(find(await ask('GET', '/settings'), 'receiveMaximum')).toMatchObject({ value: 128, source: 'default' })
  })

  test('several settings are set atomically, and unsetting restores the inherited value', async () => {
    const { set, ask, settings } = world()
    const list = await set({ settings: { maximumQos: 0, packetBytesMax: '64KiB' } })
    expect(find(list, 'maximumQos')).toMatchObject({ value: 0, source: 'set' })
    expect(settings.of(acme)).toMatchObject({ maximumQos: 0, packetBytesMax: 65_536, receiveMaximum: 20 })
    expect(await ask('GET', '/tenants/acme/settings')).toEqual(list)
    const back = await ask('DELETE', '/tenants/acme/settings/maximumQos')
    expect(find(back, 'maximumQos')).toMatchObject({ value: 1, source: 'configured' })
    expect(settings.of(acme)).toMatchObject({ maximumQos: 1, packetBytesMax: 65_536 })
    // The record is deleted with its last setting.
    expect(await set({ settings: { packetBytesMax: null } })).toMatchObject({ version: 0 })
  })

  test('values are read as in the configuration', async () => {
    const { set, settings } = world()
    await set({
      settings: { retainEnabled: 'No', connectionsMax: '100k', sessionExpirySecondsMax: '1m30s', durability: 'NONE' },
    })
    expect(settings.of(acme)).toMatchObject({
      retainEnabled: false,
      connectionsMax: 100_000,
      sessionExpirySecondsMax: 90,
      durability: 'none',
    })
  })

  test('a setting without effect is stored, and reported for as long as it has none', async () => {
    const { set, ask, settings } = world()
    const warnings = [
      expect.stringContaining("packetBytesMax: has no effect above the node's mqtt.limits.packetBytesMax (1MiB)"),
    ]
    expect((await set({ settings: { packetBytesMax: '10Mi' } })).warnings).toEqual(warnings)
    expect(settings.of(acme).packetBytesMax).toBe(10 * 2 ** 20)
    expect((await ask('GET', '/tenants/acme/settings')).warnings).toEqual(warnings)
    expect((await ask('DELETE', '/tenants/acme/settings/packetBytesMax')).warnings).toEqual([])
    expect((await set({ settings: { packetBytesMax: '2M' } }, '/settings')).warnings).toEqual(warnings)
  })

  test("API defaults override configured defaults, but not a tenant's own settings", async () => {
    const { set, settings } = world()
    const list = await set({ settings: { topicAliasMax: 1, maximumQos: 0 } }, '/settings')
    expect(find(list, 'topicAliasMax')).toMatchObject({ value: 1, source: 'set-for-all' })
    expect(settings.of(acme)).toMatchObject({ topicAliasMax: 1, maximumQos: 1 })
    expect(settings.of('other' as TenantId)).toMatchObject({ topicAliasMax: 1, maximumQos: 0 })
    // A tenant named "default" is an ordinary tenant.
    await set({ settings: { topicAliasMax: 9 } }, '/tenants/default/settings')
    expect(settings.of('other' as TenantId).topicAliasMax).toBe(1)
    expect(settings.of('default' as TenantId).topicAliasMax).toBe(9)
  })

  test.each([
    [{ settings: { maximumQos: 1, packetBytesMax: 1 } }, /"packetBytesMax" must be bytes from 1KiB to 16MiB, not 1/],
    [{ settings: { maximumQos: 1, moon: null } }, /Unknown setting "moon"/],
    [{ settings: {} }, /"settings" in the body must NOT have fewer than 1/],
    [{ settings: { maximumQos: 1 }, version: 'x' }, /"version" in the body must be integer/],
  ])('%j changes nothing', async (body, problem) => {
    const { set, meta } = world()
    const { revision } = meta.observer.state
    await expect(set(body)).rejects.toThrow(problem)
    expect(meta.observer.state.revision).toBe(revision)
  })

  test('a stale version changes nothing, and an unconditional change keeps concurrent ones', async () => {
    const { set, settings } = world()
    const { version } = await set({ settings: { maximumQos: 0 } })
    await set({ settings: { receiveMaximum: 5 }, version })
    await expect(set({ settings: { receiveMaximum: 6 }, version })).rejects.toThrow(
      /current version is \d+, not \d+; read it again/,
    )
    expect(settings.of(acme)).toMatchObject({ maximumQos: 0, receiveMaximum: 5 })

    const value = new TextEncoder().encode('{"topicAliasMax":7}')
    const change = { section: 'tenants', name: 'acme', value, expected: null }
    const raced = world({ before: (meta) => void meta.one({ type: 'set', changes: [change] }) })
    await raced.set({ settings: { maximumQos: 0 } })
    expect(raced.settings.of(acme)).toMatchObject({ maximumQos: 0, topicAliasMax: 7 })
  })

  test('a setting just made through another node can be unset', async () => {
    const { meta, ask, settings } = world({ late: true })
    const value = new TextEncoder().encode('{"maximumQos":0,"topicAliasMax":7}')
    meta.one({ type: 'set', changes: [{ section: 'tenants', name: 'acme', value, expected: null }] })
    expect(find(await ask('DELETE', '/tenants/acme/settings/maximumQos'), 'maximumQos').value).toBe(1)
    expect(settings.of(acme)).toMatchObject({ maximumQos: 1, topicAliasMax: 7 })
    await ask('DELETE', '/tenants/acme/settings/topicAliasMax')
    expect(settings.of(acme).topicAliasMax).toBe(5)
  })

  test('a token restricted to a tenant can read its settings but not change them', async () => {
    const { ask } = world()
    const caller = { name: 'acme', role: 'admin', tenant: acme } as const
    expect(await ask('GET', '/tenants/acme/settings', { caller })).toMatchObject({ tenant: 'acme' })
    const body = { settings: { connectionsMax: 1_000 } }
    await expect(ask('PUT', '/tenants/acme/settings', { caller, body })).rejects.toThrow(
      /requires a cluster-wide token/,
    )
    await expect(ask('DELETE', '/tenants/acme/settings/maximumQos', { caller })).rejects.toThrow(
      /requires a cluster-wide token/,
    )
  })
})

test.each(['/tenants/acme/settings', '/settings'])('%s stores a setting only once its gate is open', async (path) => {
  const { meta, settings, set } = world()
  const change = { settings: { maximumQos: 0, queueBytesMax: 0 } }
  await expect(set(change, path)).rejects.toThrow(
    /Cannot set "queueBytesMax" yet: the feature gate "unlimited-queues" opens/,
  )
  expect(meta.observer.state.settings.size).toBe(0)
  meta.one({ type: 'register', host: host('n1'), incarnation: 3, features: [...ALL_GATES] })
  await set(change, path)
  expect(settings.layers(path === '/settings' ? null : acme)[path === '/settings' ? 'set-for-all' : 'set']).toEqual(
    change.settings,
  )
})

test('a setting that an earlier release stored before its gate opened can be removed', async () => {
  const { meta, set } = world()
  const value = new TextEncoder().encode('{"queueBytesMax":0}')
  meta.one({ type: 'set', changes: [{ section: 'tenants', name: 'acme', value, expected: null }] })
  await set({ settings: { queueBytesMax: null } })
  expect(meta.observer.state.settings.size).toBe(0)
})

test('a newer version may have written settings that this one does not know', () => {
  const { meta, settings } = world()
  const value = new TextEncoder().encode('{"maximumQos":0,"moon":1,"topicAliasMax":"many"}')
  meta.one({ type: 'set', changes: [{ section: 'tenants', name: 'acme', value, expected: null }] })
  expect(settings.of(acme)).toMatchObject({ maximumQos: 0, topicAliasMax: 5 })
  expect(settings.of(acme)).not.toHaveProperty('moon')
})

test('the table shows values in their input format', async () => {
  const { set } = world()
  const list = await set({ settings: { packetBytesMax: 65_536 } })
  const shown = formatSettings({ ...list, settings: [find(list, 'packetBytesMax'), find(list, 'topicAliasMax')] })
  expect(shown).toBe(
    [
      'SETTING         VALUE  SOURCE              DEFAULT',
      'packetBytesMax  64KiB  set                 1MiB',
      'topicAliasMax   5      configured for all  16\n',
    ].join('\n'),
  )
})
