/** The stored format, broken rules, and nodes with different files, on an in-memory copy of the cluster metadata. */

import { expect, onTestFinished, test, vi } from 'vitest'
import { silentLogger } from '../../../../src/base/logging.ts'
import { asCivil } from '../../../../src/base/time/civil-time.ts'
import { systemClock } from '../../../../src/base/time/clock.ts'
import { ALL_GATES, NOT_FORMED } from '../../../../src/cluster/feature-gates.ts'
import type { Config } from '../../../../src/config/index.ts'
import type { TenantId } from '../../../../src/domain/ids.ts'
import { BUILT_IN_LISTS_MAX, RuleCatalog } from '../../../../src/features/rules/catalog.ts'
import { ConfiguredRules } from '../../../../src/features/rules/configured.ts'
import { rulesFeature } from '../../../../src/features/rules/index.ts'
import { writeList } from '../../../../src/features/rules/lists.ts'
import { decodeList, digestOf, encodeList, listOf } from '../../../../src/features/rules/records.ts'
import { RuleStatistics } from '../../../../src/features/rules/statistics.ts'
import { type MetaAccess, MetaSettings } from '../../../../src/kv/controller/meta-settings.ts'
import type { MetaChange, SettingChange } from '../../../../src/kv/meta/index.ts'
import { MetaState } from '../../../../src/kv/meta/state.ts'
import { parseRules } from '../../../../src/rules/compile.ts'
import { testRules } from '../../../../src/rules/sample.ts'
import { expectFrozen } from '../../../support/formats.ts'
import { until } from '../../../support/wait.ts'
import { limitRefusal } from '../../kv/meta/limit-refusal.ts'
import { dropRule } from './helpers.ts'

const TENANT = 'default' as TenantId

function cluster(sparkplugAware = false) {
  const settings = { sparkplugAware }
  const state = new MetaState()
  for (const gate of ALL_GATES) state.gates.add(gate)
  const listeners = new Set<(change: MetaChange) => void>()
  const apply = (change: MetaChange) => {
    state.apply(change)
    for (const listener of listeners) listener(change)
  }
  const set = ({ section, name, value }: Omit<SettingChange, 'expected'>) => {
    const version = ++state.revision
    apply(
      value
        ? { type: 'setting', setting: { section, name, value, version } }
        : { type: 'setting-removed', section, name },
    )
  }
  const watch = (listener: (change: MetaChange) => void) => {
    listeners.add(listener)
    return () => listeners.delete(listener)
  }
  const range = {
    query: async (_: unknown, { section, name }: SettingChange) => ({
      type: 'setting',
      revision: state.revision,
      setting: state.setting(section, name),
    }),
    mutate: async (_: unknown, command: Parameters<typeof limitRefusal>[1]) => {
      const isOutdated = ({ section, name, expected }: SettingChange) =>
        expected !== null && expected !== (state.setting(section, name)?.version ?? 0)
      if (command.changes.some(isOutdated)) return { type: 'refused', reason: 'conflict' }
      const refusal = limitRefusal(state, command)
      if (refusal !== null) return refusal
      for (const change of command.changes) set(change)
      return { type: 'done', revision: state.revision }
    },
  }
  const access = { meta: range, local: { state, watch } } as unknown as MetaAccess
  const meta = new MetaSettings(access, systemClock)
  const log = { ...silentLogger, warn: vi.fn(), error: vi.fn() }
  const hostOf = vi.fn((tenant: string) => ({ tenant, topicProblem: () => null }))
  const shared = { local: access.local, log, hostOf }
  const statistics = new RuleStatistics(systemClock)
  const catalog = new RuleCatalog({
    ...shared,
    statistics,
    settingsOf: () => settings,
    changed: () => {},
  })
  return {
    state,
    apply,
    range,
    meta,
    catalog,
    statistics,
    log,
    hostOf,
    store: (text: string) => set({ section: 'rules', name: 'default/list', value: Buffer.from(text) }),
    names: () => catalog.of(TENANT)?.listed.map(({ rule }) => rule.name) ?? [],
    outcome: (topic: string) => testRules(catalog.of(TENANT)!.set, { topic }, asCivil(0)).outcome,
    /** Starts a node whose file has rules of these names. */
    start: async (node: string, names: string[], msMax = 60_000) => {
      const configured = new ConfiguredRules({ ...shared, meta, catalog, node, clock: systemClock })
      onTestFinished(() => configured.stop())
      configured.apply(fileOf(names))
      await configured.applied(msMax)
      return configured
    },
  }
}

const fileOf = (names: string[]) => ({ rules: names.map((name) => dropRule(name)) }) as unknown as Config
const GATE = { type: 'gate', gate: 'rules' } as const

test('the stored bytes are frozen', () => {
  const rules = parseRules([
    { drop: true, filter: 'a/#', name: 'a', when: 'true' },
    { name: 'b', filter: 'b', orEvery: '1m', changed: 'text', publish: { retain: false, topic: 'c' }, enabled: false },
  ])
  const frozen =
    '{"language":1,"rules":[{"name":"a","filter":"a/#","enabled":true,"when":"true","drop":true},' +
    '{"name":"b","filter":"b","enabled":false,"changed":"text","orEvery":60,"publish":{"topic":"c","retain":false}}]'
  const format = { encode: encodeList, decode: decodeList }
  expectFrozen(listOf(rules), `${frozen}}`, format)
  expectFrozen(
    { ...listOf(rules), declaredBy: { n1: digestOf([]) } },
    `${frozen},"declaredBy":{"n1":"T1PNoYwrqgwD"}}`,
    format,
  )
  expect(rulesFeature.sections.map(({ name }) => name)).toEqual(['rules', 'configured-rules'])
  expect(rulesFeature.backup).toMatchObject({ types: [{ field: 13 }], export: { code: 11 } })
})

test('rules are compiled on first use, and once per change', () => {
  const { store, catalog, hostOf } = cluster()
  expect(catalog.of(TENANT)).toBeNull()
  store(JSON.stringify(listOf([dropRule('a')])))
  expect(hostOf).not.toHaveBeenCalled()
  expect(catalog.of(TENANT)).toBe(catalog.of(TENANT))
  expect(hostOf).toHaveBeenCalledOnce()
})

test('the built-in rules of ever new tenant names are not all kept', () => {
  const { store, catalog, statistics } = cluster(true)
  catalog.of(TENANT)
  store(JSON.stringify(listOf([dropRule('a')])))
  const stored = catalog.of(TENANT)
  for (let tenant = 0; tenant <= BUILT_IN_LISTS_MAX; tenant++) catalog.of(`t${tenant}` as TenantId)
  expect(['t0', 't1'].map((tenant) => statistics.has(tenant))).toEqual([false, true])
  expect(catalog.of(TENANT)).toBe(stored)
  expect(catalog.of('t0' as TenantId)!.listed).toHaveLength(2)
})

test('a broken rule is shown and logged, and refuses its messages unless it only publishes', () => {
  const { store, catalog, outcome, log } = cluster()
  const rules = [
    { name: 'guard', filter: 'guard', require: 'future()' },
    { name: 'alert', filter: 'alert', when: 'future()', publish: { topic: 'x' } },
    { name: 'newer', filter: 'newer', encrypt: true },
    dropRule('fine'),
  ]
  store(JSON.stringify(listOf(rules)))
  expect(['guard', 'alert', 'newer', 'fine', 'other'].map(outcome)).toEqual([
    'refused',
    'passed',
    'refused',
    'dropped',
    'passed',
  ])
  expect(catalog.of(TENANT)!.listed.map(({ broken }) => broken !== null)).toEqual([true, true, true, false])
  expect([catalog.brokenCount(), log.error.mock.calls.length]).toEqual([3, 3])
})

test.each([
  [JSON.stringify({ language: 2, rules: [dropRule('a')] }), 'language version 2'],
  ['{"language":1,"rules":[7]}', 'damaged'],
  ['{"lang', 'damaged'],
])('%s is broken, and the verifier reports it', (text, problem) => {
  const { store, catalog, outcome } = cluster()
  store(text)
  expect(catalog.of(TENANT)!.listed[0]!.broken).toContain(problem)
  expect(outcome('a')).toBe('refused')
  for (const { verify } of rulesFeature.sections) expect(() => verify({ value: Buffer.from(text) })).toThrow(problem)
})

test('the rules of all tenants together cannot fill the metadata', async () => {
  const { meta } = cluster()
  const write = (tenant: number, bytes: number) =>
    writeList(
      meta,
      { section: 'rules', tenant: `t${tenant}` as TenantId, expected: 0 },
      listOf([dropRule('a', 'x'.repeat(bytes))]),
    )
  expect(() => write(0, 65_536)).toThrow('the limit is 65536')
  for (let tenant = 0; tenant < 64; tenant++) await write(tenant, 65_000)
  await expect(write(64, 65_000)).rejects.toMatchObject({ code: 'QUOTA_EXCEEDED' })
})

test('the file that changed last wins, and an outdated file does not come back', async () => {
  const { apply, start, names, state } = cluster()
  ;(await start('n1', ['old'])).stop()
  ;(await start('n2', ['old'])).stop()
  ;(await start('n3', [])).stop()
  const second = await start('n2', ['new'])
  const { revision } = state
  const first = await start('n1', ['old'])
  await start('n3', [])
  expect([names(), state.revision]).toEqual([['new'], revision])
  expect([first.warnings(), second.warnings()]).toEqual([[expect.stringContaining("another node's file")], []])

  second.apply(fileOf([]))
  await second.applied(60_000)
  expect(names()).toEqual([])
  apply({ type: 'gone', gone: { host: 'n2', goneMs: 0 } } as MetaChange)
  await first.applied(60_000)
  expect(names()).toEqual([])
  first.apply(fileOf([]))
  await first.applied(60_000)
  expect([...state.settings.keys()]).toEqual(['files-reported'])
})

test('a file waits for the cluster to form with a warning, and its rule hides an API rule of the same name', async () => {
  const { apply, start, store, catalog, log, state } = cluster()
  state.gates.delete('rules')
  const node = await start('n1', ['a'], 1)
  expect(log.warn).toHaveBeenCalledWith(
    { reason: expect.stringContaining(NOT_FORMED) },
    expect.stringContaining('not in effect'),
  )
  expect([node.warnings(), state.settings.size]).toEqual([[expect.stringContaining(NOT_FORMED)], 0])
  store(JSON.stringify(listOf([dropRule('b'), dropRule('a', 'api')])))
  apply(GATE)
  await node.applied(60_000)
  expect(catalog.of(TENANT)!.listed).toMatchObject([
    { rule: { name: 'a' }, source: 'file', broken: null },
    { rule: { name: 'b' }, source: 'api', broken: null },
    { rule: { name: 'a' }, source: 'api', broken: expect.stringContaining('configuration file') },
  ])
})

test('rules that the cluster refuses name the cause, and are stored once there is room', async () => {
  const { apply, range, start, names } = cluster()
  apply(GATE)
  const refuse = vi
    .spyOn(range, 'mutate')
    .mockResolvedValue({ type: 'refused', reason: 'full', detail: 'no room' } as never)
  const configured = await start('n1', ['a'], 0)
  await until(() => expect(configured.pending()).toMatchObject([{ problem: expect.stringContaining('no room') }]))
  refuse.mockRestore()
  await until(() => expect([names(), configured.pending()]).toEqual([['a'], []]))
})
