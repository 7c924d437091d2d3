/** Runs the driver and the acknowledgers of two processes on one copy of the metadata. */
import { expect, onTestFinished, test } from 'vitest'
import { silentLogger } from '../../../../../src/base/logging.ts'
import { systemClock } from '../../../../../src/base/time/clock.ts'
import type { NodeId } from '../../../../../src/domain/ids.ts'
import { NoticeAcknowledger } from '../../../../../src/features/tenant/deletion/acknowledger.ts'
import { TenantWork } from '../../../../../src/features/tenant/deletion/deletion.ts'
import { DELETIONS_MAX, DeletionDriver } from '../../../../../src/features/tenant/deletion/driver.ts'
import {
  awaitedMembers,
  decodeProgress,
  encodeProgress,
  QUEUED,
} from '../../../../../src/features/tenant/deletion/progress.ts'
import { followStates } from '../../../../../src/features/tenant/state-records.ts'
import { MetaSettings } from '../../../../../src/kv/controller/meta-settings.ts'
import type { MetaChange, MetaCommand } from '../../../../../src/kv/meta/index.ts'
import type { MetaListener } from '../../../../../src/kv/meta/observer.ts'
import { MetaState } from '../../../../../src/kv/meta/state.ts'
import { DELETIONS_SECTION, NOTICES_SECTION } from '../../../../../src/kv/meta/tenant-deletions.ts'
import { TenantFences } from '../../../../../src/kv/remote/tenant-fence.ts'
import { until } from '../../../../support/wait.ts'

function rig(remove = async (_tenant: string) => true) {
  const state = new MetaState()
  const listeners = new Set<MetaListener>()
  const follow = (listener: MetaListener) => {
    listeners.add(listener)
    return () => void listeners.delete(listener)
  }
  const apply = (change: MetaChange) => {
    state.apply(change)
    for (const listener of listeners) listener(change, state)
  }
  const mutate = async (_key: Uint8Array, { changes }: MetaCommand & { type: 'set' }) => {
    if (
      changes.some(
        ({ section, name, expected }) => expected !== null && expected !== state.setting(section, name)?.version,
      )
    )
      return { type: 'refused', reason: 'conflict' }
    const version = ++state.revision
    for (const { section, name, value } of changes)
      apply(
        value
          ? { type: 'setting', setting: { section, name, value, version } }
          : { type: 'setting-removed', section, name },
      )
    return { type: 'done', revision: version }
  }
  const local = { state, follow, watch: follow }
  const parts = {
    meta: new MetaSettings({ meta: { mutate } as never, local }, systemClock),
    clock: systemClock,
    log: silentLogger,
  }
  const second = { isBusy: false, isDown: false, states: followStates(local, 'b') }
  const forgotten: string[] = []
  for (const host of ['a', 'b'] as NodeId[]) {
    apply({ type: 'member', member: { host, incarnation: 1, fenced: false, features: [], leaving: false } })
    const busyTenants = () => () => host === 'b' && second.isBusy
    const acknowledger = new NoticeAcknowledger(
      { ...parts, self: host, busyTenants, forget: () => forgotten.push(host) },
      local,
    )
    onTestFinished(() => acknowledger.stop())
  }
  const isDown = (member: string) => member === 'b' && second.isDown
  const data = [{ count: async () => ({}), remove }]
  const history = { add: async () => {} }
  const driver = new DeletionDriver(
    { ...parts, data, history, work: new TenantWork(), isLeader: () => true, isDown },
    local,
  )
  onTestFinished(() => driver.stop())
  return {
    state,
    apply,
    second,
    forgotten,
    start: (name: string) =>
      parts.meta.write('test', [{ section: DELETIONS_SECTION, name, value: encodeProgress(QUEUED), expected: null }]),
    progressOf: (name: string) => decodeProgress(state.setting(DELETIONS_SECTION, name)!.value),
    emptied: (section: string) => until(() => !state.settings.has(section)),
  }
}

test('a busy process is awaited, and one that is down is fenced for that tenant until it acknowledges', async () => {
  const { state, second, forgotten, start, progressOf, emptied } = rig()
  second.isBusy = true
  await start('acme')
  await until(() => expect(awaitedMembers(state, 'acme')).toEqual(['b']))
  expect(progressOf('acme').step).toBe('disconnecting')
  const fences = new TenantFences({ state })
  const keys = ['acme2\0t', 'acme\0t', 'acm\0t'].map((key) => Buffer.from(key))
  expect(fences.refusal('b', 'retain', { keys })).toBeNull()

  second.isDown = true
  await emptied(DELETIONS_SECTION)
  expect([second.states.of('acme'), forgotten]).toEqual(['deleting', ['a']])
  expect(fences.refusal('a', 'retain', { keys })).toBeNull()
  expect(fences.refusal('b', 'retain', { keys })?.hint).toEqual({ refused: [1] })
  const commands = [
    { type: 'write-records', writes: [{ table: 'tokens', tenant: 'acme' }] },
    { type: 'set', changes: [{ section: NOTICES_SECTION, name: 'b/acme' }] },
    { type: 'set', changes: [{ section: 'streams', name: 'acme/s' }] },
  ]
  expect(fences.refusal('b', 'cluster', { keys, commands })?.hint).toEqual({ refused: [0, 2] })

  second.isBusy = false
  await emptied(NOTICES_SECTION)
  expect([second.states.of('acme'), forgotten]).toEqual(['active', ['a', 'b']])
})

test("a removed node's fences are dropped", async () => {
  const { state, apply, second, start, emptied } = rig()
  second.isBusy = second.isDown = true
  await start('acme')
  await emptied(DELETIONS_SECTION)
  expect(state.settings.get(NOTICES_SECTION)?.size).toBe(1)
  apply({ type: 'gone', gone: { host: 'b' as NodeId, goneMs: 0 } })
  await emptied(NOTICES_SECTION)
})

test('failing deletions report their problem, and further ones wait in the queue', async () => {
  let hasQuorum = false
  const { start, progressOf, emptied } = rig(async () => hasQuorum || Promise.reject(new Error('no quorum')))
  for (let i = 0; i < DELETIONS_MAX; i++) await start(`t${i}`)
  await until(() => expect(progressOf('t0')).toEqual({ step: 'removing', problem: 'no quorum' }))
  await start('later')
  await new Promise((resolve) => setTimeout(resolve))
  expect(progressOf('later')).toEqual(QUEUED)
  hasQuorum = true
  await emptied(DELETIONS_SECTION)
})

test("a voter's report fences a process until the candidate's own metadata is as new", async () => {
  const { state, second, start, emptied } = rig()
  second.isBusy = second.isDown = true
  await start('acme')
  await emptied(DELETIONS_SECTION)
  const behind = new MetaState()
  const [voter, candidate] = [new TenantFences({ state }), new TenantFences({ state: behind })]
  expect(voter.reportFor('a')).toBeNull()
  expect(voter.reportFor('b')).toEqual({ revision: state.revision, notices: ['b/acme'] })
  for (const report of [voter.reportFor('b'), { revision: 1, notices: [] }, { revision: 999 }, null])
    candidate.learn(report)
  expect([candidate.has('b', 'acme'), candidate.has('b', 'acme2'), candidate.has('a', 'acme')]).toEqual([
    true,
    false,
    false,
  ])
  behind.revision = state.revision
  expect(candidate.has('b', 'acme')).toBe(false)
})
