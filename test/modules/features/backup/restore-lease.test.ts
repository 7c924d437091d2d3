/** The barrier of a restore is a lease until the restore has written, on a simulated clock. */

import { expect, test } from 'vitest'
import { silentLogger } from '../../../../src/base/logging.ts'
import { ALL_GATES } from '../../../../src/cluster/feature-gates.ts'
import { RestoreControl } from '../../../../src/features/backup/restore/control.ts'
import {
  encodeRestore,
  followRestores,
  RESTORE_LEASE_MS,
  RESTORES_SECTION,
} from '../../../../src/features/backup/restore/state.ts'
import { type MetaAccess, MetaSettings } from '../../../../src/kv/controller/meta-settings.ts'
import type { MetaChange, SettingChange } from '../../../../src/kv/meta/index.ts'
import { MetaState } from '../../../../src/kv/meta/state.ts'
import { Barriers } from '../../../../src/mqtt/index.ts'
import { limitRefusal } from '../../kv/meta/limit-refusal.ts'
import { ManualClock } from '../../plugin/helpers.ts'

function cluster() {
  const [state, clock, barriers] = [new MetaState(), new ManualClock(), new Barriers()]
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
  const range = {
    query: async (_: unknown, { section, name }: SettingChange) => ({
      type: 'setting',
      setting: state.setting(section, name),
    }),
    mutate: async (_: unknown, command: Parameters<typeof limitRefusal>[1]) => {
      const { changes } = command
      const isCurrent = ({ section, name, expected }: SettingChange) =>
        expected === null || expected === (state.setting(section, name)?.version ?? 0)
      if (!changes.every(isCurrent)) return { type: 'refused', reason: 'conflict' }
      const refusal = limitRefusal(state, command)
      if (refusal !== null) return refusal
      for (const change of changes) set(change)
      return { type: 'done', revision: state.revision }
    },
  }
  const watch = (listener: (change: MetaChange) => void) => {
    listeners.add(listener)
    return () => listeners.delete(listener)
  }
  const access = { meta: range, local: { state, watch } } as unknown as MetaAccess
  for (const gate of ALL_GATES) apply({ type: 'gate', gate })
  followRestores(access.local, barriers, false, clock)
  const meta = new MetaSettings(access, clock)
  const control = new RestoreControl({ meta, barriers, awaitRevision: async () => [], clock, log: silentLogger })
  const refusesAfter = async (ms: number) => {
    clock.advance(ms)
    return barriers.ofClient('acme') !== null
  }
  return { control, refusesAfter, set }
}

test.each(['checking', 'writing'] as const)('the phase %s lapses unless batches renew it', async (phase) => {
  const { control, refusesAfter } = cluster()
  await control.advance('b', phase, ['acme'])
  for (let batch = 0; batch < 5; batch++) {
    expect(await refusesAfter(RESTORE_LEASE_MS - 1_000)).toBe(true)
    await control.beforeBatch('b', false)
  }
  expect(await refusesAfter(RESTORE_LEASE_MS + 500)).toBe(false)
  // A later dry run of the same backup refuses nothing.
  await control.beforeBatch('b', false)
  expect(await refusesAfter(0)).toBe(false)
})

test.each([0, 2 * RESTORE_LEASE_MS])('a batch that writes after %i ms makes the barrier permanent', async (ms) => {
  const { control, refusesAfter } = cluster()
  await control.advance('b', 'writing', ['acme'])
  await refusesAfter(ms)
  await Promise.all([control.beforeBatch('b', true), control.beforeBatch('b', true)])
  for (const phase of ['checking', 'abandoned', 'writing'] as const) {
    await control.advance('b', phase, ['acme'])
    expect(await refusesAfter(10 * RESTORE_LEASE_MS)).toBe(true)
  }
  await control.advance('b', 'finished', ['acme'])
  expect(await refusesAfter(0)).toBe(false)
})

test.each([
  ['checking', false],
  ['writing', true],
] as const)('the phase %s of 0.4.0 has no lease, and outlasts the upgrade: %s', async (phase, outlastsUpgrade) => {
  const { refusesAfter, set } = cluster()
  set({ section: RESTORES_SECTION, name: 'b', value: encodeRestore({ phase, tenants: ['acme'], sinceMs: 0 }) })
  expect(await refusesAfter(0)).toBe(outlastsUpgrade)
  expect(await refusesAfter(10 * RESTORE_LEASE_MS)).toBe(outlastsUpgrade)
})

test('lapsed restores do not count towards the limit', async () => {
  const { control, refusesAfter } = cluster()
  for (let backup = 0; backup < 32; backup++) await control.advance(`b${backup}`, 'checking', ['acme'])
  await expect(control.advance('next', 'checking', ['acme'])).rejects.toThrow('32 are unfinished')
  await refusesAfter(RESTORE_LEASE_MS)
  await control.advance('next', 'checking', ['acme'])
  expect(await refusesAfter(0)).toBe(true)
})
