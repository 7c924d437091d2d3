/** Every limit on a number of stored records holds when requests run at the same time. */

import { describe, expect, test } from 'vitest'
import { BanList } from '../../../../src/auth/bans/ban-list.ts'
import { BAN_LIMITS, encodeBan } from '../../../../src/auth/bans/records.ts'
import { silentLogger as log } from '../../../../src/base/logging.ts'
import { systemClock as clock, systemRandom as random } from '../../../../src/base/time/clock.ts'
import { BASELINE_GATES } from '../../../../src/cluster/baseline-gates.ts'
import { NodeNames } from '../../../../src/cluster/node-names.ts'
import type { ConnectorDefinition } from '../../../../src/connectors/contract.ts'
import { CONNECTORS_MAX } from '../../../../src/connectors/definition.ts'
import { type CatalogOptions, ConnectorCatalog } from '../../../../src/connectors/manager/catalog.ts'
import type { TenantId } from '../../../../src/domain/ids.ts'
import { BanAdmin } from '../../../../src/features/bans/admin.ts'
import { SettingsAdmin } from '../../../../src/features/tenant/settings-admin.ts'
import { TrafficRulesAdmin } from '../../../../src/features/traffic/admin.ts'
import { RoleAdmin } from '../../../../src/features/users/role-admin.ts'
import { Tokens } from '../../../../src/features/users/tokens.ts'
import { UserAdmin } from '../../../../src/features/users/user-admin.ts'
import type { MetaRanges } from '../../../../src/kv/controller/bootstrap.ts'
import { MetaSettings } from '../../../../src/kv/controller/meta-settings.ts'
import { MetaRecordStore } from '../../../../src/kv/controller/record-store.ts'
import { decodeCommands, encodeCommands } from '../../../../src/kv/meta/codec.ts'
import type { MetaCommand, MetaQuery } from '../../../../src/kv/meta/index.ts'
import type { RecordTable } from '../../../../src/kv/records/index.ts'
import { ServiceDirectory } from '../../../../src/rpc/index.ts'
import { SettingsSource } from '../../../../src/tenant/index.ts'
import { host, LocalMeta } from './harness.ts'

const EMPTY = Buffer.from('{}')
/** Filling the real limits of tenant settings would take too long. */
const SCALED_LIMITS = { countMax: 50_000, bytesMax: 8 * 2 ** 20 }
const range = (length: number) => Array.from({ length }, (_, i) => i)

/** A meta range that applies a command only after every concurrent request has read the local copy. */
function scene({ isScaled = true } = {}) {
  const stored = new LocalMeta().found()
  stored.one({ type: 'register', host: host('n1'), incarnation: 1, features: [...BASELINE_GATES] })
  const sent: MetaCommand[] = []
  const meta = {
    mutate: async (_key: Uint8Array, command: MetaCommand) => {
      sent.push(command)
      await new Promise(setImmediate)
      const isOfTenants = command.type === 'set' && command.limits?.[0]?.section === 'tenants'
      return stored.one(
        isOfTenants && isScaled ? { ...command, limits: [{ ...command.limits![0]!, ...SCALED_LIMITS }] } : command,
      )
    },
    query: async (_key: Uint8Array, query: MetaQuery) => stored.query(query),
  } as unknown as MetaRanges
  const local = stored.observer
  const records = new MetaRecordStore({ meta, local, isRegistered: () => true, clock })
  const fillSection = (section: string, count: number, value: Uint8Array = EMPTY) => {
    const changes = range(count).map((i) => ({ section, name: `old${i}`, value, expected: null }))
    while (changes.length > 0) stored.one({ type: 'set', changes: changes.splice(0, 100) })
  }
  const fillTable = (table: RecordTable, count: number) => {
    const ban = { tenant: 'acme', kind: 'client', reason: '', createdMs: 1, expiresMs: null } as const
    const writes = range(count).map((i) => ({ ...encodeBan({ ...ban, value: `old${i}` }), table }))
    while (writes.length > 0) stored.one({ type: 'write-records', writes: writes.splice(0, 500), skipConflicts: false })
  }
  return { meta, local, state: () => local.state, records, sent, fillSection, fillTable }
}

function settingsAdmin({ meta, local, state }: ReturnType<typeof scene>) {
  const settings = new SettingsSource({ configured: {}, plugin: null, logger: log })
  const gates = new MetaSettings({ meta, local }, clock)
  const admin = new SettingsAdmin({ meta, state, gates, settings, limits: { packetBytesMax: 2 ** 20 }, log })
  return (name: string) => admin.change(name as TenantId, { settings: { maximumQos: 1 }, version: null, by: 'test' })
}

/** Each leaves space for three more records, and returns a function that adds one. */
const KINDS: Record<string, (it: ReturnType<typeof scene>) => (name: string) => Promise<unknown>> = {
  users({ records }) {
    const admin = new UserAdmin({ records, clock, active: true, usersMax: 3 })
    return (name) => admin.create('acme', { name })
  },
  'imported users'({ records }) {
    const admin = new UserAdmin({ records, clock, active: true, usersMax: 3 })
    return (name) => admin.import('acme', [{ name }], { onConflict: 'skip', dryRun: false })
  },
  roles({ records, fillTable }) {
    fillTable('roles', 10_000 - 3)
    return (name) => new RoleAdmin(records).set({ tenant: 'acme', name, rules: [] })
  },
  tokens({ records, fillTable }) {
    fillTable('tokens', 1_000 - 3)
    const caller = { name: 'owner', role: 'admin', tenant: null } as const
    return (name) => new Tokens(records, clock).create({ tenant: 'acme', name, role: 'read' }, caller)
  },
  bans({ records, fillTable }) {
    fillTable('bans', BAN_LIMITS.bansMax - 3)
    const list = new BanList(records, clock)
    return (value) => new BanAdmin(records, list, clock).set({ tenant: 'acme', kind: 'client', value }, {}, 'tenant')
  },
  connectors({ meta, local, fillSection }) {
    fillSection('connectors', CONNECTORS_MAX - 3)
    const catalog = new ConnectorCatalog({ meta, local, clock, random, log } as unknown as CatalogOptions)
    const definition = { type: 'http', tenant: 'acme', deadLetterPause: true } as ConnectorDefinition
    return (name) => catalog.change(`acme/${name}`, () => catalog.created(name, definition))
  },
  'traffic rules'({ meta, state, fillSection }) {
    fillSection('traffic', 1_000 - 3)
    const directory = new ServiceDirectory({ instances: () => [] }, 'mqtt')
    const admin = new TrafficRulesAdmin({ meta, state, directory, names: new NodeNames(() => []), log })
    return (prefix) => admin.set({ prefix, tag: 'gold', otherwise: 'any' }, 'test')
  },
  'tenants with settings'(it) {
    it.fillSection('tenants', 50_000 - 3)
    return settingsAdmin(it)
  },
  'bytes of tenant settings'(it) {
    it.fillSection('tenants', 128, Buffer.alloc(64 * 1024))
    it.fillSection('tenants', 1, Buffer.alloc(64 * 1024 - 3 * '{"maximumQos":1}'.length))
    return settingsAdmin(it)
  },
}

describe.each(Object.keys(KINDS))('%s', (kind) => {
  test('of six concurrent requests, exactly those succeed that fit', async () => {
    const add = KINDS[kind]!(scene())
    const outcomes = await Promise.allSettled(range(6).map((i) => add(`new${i}`)))
    const codes = outcomes.flatMap((outcome) => (outcome.status === 'rejected' ? [outcome.reason.code] : []))
    expect(codes).toEqual(Array(3).fill('QUOTA_EXCEEDED'))
  })
})

test('above a limit, a record can still be replaced or deleted', async () => {
  const it = scene()
  it.fillSection('traffic', 5)
  const limits = [{ section: 'traffic', prefix: 'old', countMax: 2, refusal: 'Full' }]
  const set = (name: string, value: Uint8Array | null) =>
    new MetaSettings(it, clock).write('rule', [{ section: 'traffic', name, value, expected: null }], limits)
  expect([await set('old0', EMPTY), await set('old1', null), await set('other', EMPTY)]).toEqual([true, true, true])
  await expect(set('old1', EMPTY)).rejects.toThrow('Full')

  const write = async (name: string, value: Uint8Array | null, countMax: number) =>
    (await it.records.write([{ table: 'users', tenant: 'acme', name, value }], { countMax })).isOverLimit ?? false
  for (const name of ['a', 'b', 'c']) await write(name, EMPTY, 3)
  expect([await write('a', EMPTY, 1), await write('b', null, 1), await write('b', EMPTY, 1)]).toEqual([
    false,
    false,
    true,
  ])
})

test('the bytes of commands with limits are frozen', () => {
  const limits = [
    { section: 's', prefix: 'p', countMax: 100 },
    { section: 's', prefix: '', countMax: 1, bytesMax: 300 },
  ]
  const commands: MetaCommand[] = [
    { type: 'set', changes: [{ section: 's', name: 'n', value: null, expected: 0 }], limits },
    {
      type: 'write-records',
      writes: [{ table: 'bans', tenant: 't', name: 'n', value: null }],
      skipConflicts: true,
      countMax: 7,
    },
  ]
  const hex = '0102' + '83' + '02017301706400' + '01730001ac02' + '010173016e0001' + '88' + '07' + '0101030174016e0000'
  expect(Buffer.from(encodeCommands(commands)).toString('hex')).toBe(hex)
  expect(decodeCommands(Buffer.from(hex, 'hex'))).toEqual(commands)
})

test('tenant settings are limited to 200,000 tenants and 128 MiB', async () => {
  const it = scene({ isScaled: false })
  it.fillSection('tenants', 17, Buffer.alloc(2 ** 20))
  await settingsAdmin(it)('new')
  expect(it.sent).toMatchObject([{ limits: [{ countMax: 200_000, bytesMax: 128 * 2 ** 20 }] }])
})
