import { expect, test } from 'vitest'
import { BrokerError } from '../../../../src/base/errors.ts'
import { silentLogger } from '../../../../src/base/logging.ts'
import type { Member } from '../../../../src/cluster/member-list.ts'
import { NodeNames } from '../../../../src/cluster/node-names.ts'
import type { NodeId } from '../../../../src/domain/ids.ts'
import { Decommissioner } from '../../../../src/features/ranges/decommission.ts'
import type { ClusterState } from '../../../../src/kv/balance/index.ts'
import type { MetaRanges } from '../../../../src/kv/controller/bootstrap.ts'
import { rulesFromTexts } from '../../../../src/kv/controller/rules.ts'
import { META_LIMITS, type MetaCommand, MetaObserver, type MetaResponse } from '../../../../src/kv/meta/index.ts'
import { World } from '../../../simulation/simulator/world.ts'

const HOSTS = ['A', 'B', 'C', 'D'] as NodeId[]

/** Node A in a cluster of four named nodes. The one range is on the first three unless `on` is changed. */
function world(leadsMeta = false) {
  const time = new World({ seed: 1 })
  const { state } = new MetaObserver()
  const register = (host: NodeId, leaving: boolean) =>
    state.apply({ type: 'member', member: { host, incarnation: 1, fenced: false, features: [], leaving } })
  for (const host of HOSTS) register(host, false)
  const written: MetaCommand[] = []
  const mutate = async (_key: Uint8Array, command: MetaCommand): Promise<MetaResponse> => {
    written.push(command)
    if (command.type === 'leave') register(command.host, command.leaving)
    if (command.type === 'gone') state.apply({ type: 'gone', gone: { host: command.host, goneMs: 0 } })
    if (command.type === 'gone' && view.lostResponses-- > 0) throw new BrokerError('TIMEOUT', 'No response')
    return { type: 'done', revision: 1 }
  }
  const view = {
    on: ['A', 'B', 'C'],
    hosts: HOSTS,
    dead: [] as string[],
    deadForMs: 0,
    held: 1,
    gossiped: true,
    led: true,
    isWorker: false,
    lostResponses: 0,
    isRegistered: true,
  }
  const clusterState = (): ClusterState => ({
    self: null,
    stores: view.hosts.map((id) => ({
      id,
      zone: '',
      alive: !view.dead.includes(id),
      deadForMs: view.deadForMs,
      draining: false,
      full: false,

      decommissioning: state.members.get(id)?.leaving ?? false,
      roles: ['inbox'],
      freeBytes: 2 ** 40,
      diskBytes: 0,
    })),
    ranges: !view.gossiped
      ? []
      : [
          {
            descriptor: {
              id: 'inbox-1',
              service: 'inbox',
              epoch: { version: 1, confVersion: 1 },
              start: undefined,
              end: undefined,
              replicas: view.on.map((store, at) => ({ store, replica: at + 1, role: 'voter' as const })),
            },

            leaderStore: view.led ? view.on[0]! : null,
            sizeBytes: 0,
            writeLoad: 0,
            queryLoad: 0,
            splitHint: null,
            middleKey: null,
            lag: Object.fromEntries(view.on.map((id) => [id, 0])),
            busy: false,
            changedForMs: 1e9,
            ledForMs: 1e9,
          },
        ],
  })
  let departed = false
  const members = HOSTS.map((id) => ({ name: `n${id}`, id, state: 'alive' }) as unknown as Member)
  const departure = new Decommissioner({
    meta: { mutate } as unknown as MetaRanges,
    state: () => state,
    isRegistered: () => view.isRegistered,
    hasMetaReplica: () => true,
    isWorker: () => view.isWorker,
    self: HOSTS[0]!,
    log: silentLogger,
    clock: time.clock,
    clusterState,
    rules: () => rulesFromTexts(null, []),
    leadsMeta: () => leadsMeta,
    held: () => view.held,
    names: new NodeNames(() => members),
    depart: () => {
      departed = true
    },
  })
  departure.start()
  return { departure, view, written, state, time, departed: () => departed }
}

test('a leaving node removes itself only once it has no replicas', async () => {
  const { departure, view, written, time, departed, state } = world()
  expect(departure.info('nA')).toMatchObject({
    node: 'nA',
    id: 'A',
    state: 'member',
    plan: { replicas: 1, done: false },
  })
  expect(await departure.begin('nA', false)).toMatchObject({ state: 'leaving' })
  await time.run(10_000)
  expect(departed()).toBe(false)
  // First the reports show no replica on it while its own store still has one. Then there are no reports at all.
  Object.assign(view, { on: ['B', 'C', 'D'] })
  await time.run(10_000)
  Object.assign(view, { held: 0, gossiped: false })
  await time.run(10_000)
  expect(departed()).toBe(false)
  Object.assign(view, { gossiped: true })
  await time.run(3_000)
  expect(departed()).toBe(false)
  await time.run(3_000)
  expect(departed()).toBe(true)
  expect(written).toEqual([
    { type: 'leave', host: 'A', leaving: true },
    { type: 'gone', host: 'A' },
  ])
  expect(state.gone.has('A')).toBe(true)
  expect(departure.info('A')).toEqual({ node: 'nA', id: 'A', state: 'gone', plan: null })
  await expect(departure.cancel('A')).rejects.toMatchObject({
    code: 'CONFLICT',
    message: expect.stringMatching(/nA has already been removed/),
  })
})

test('a leaving node stops even if the response to its removal is lost', async () => {
  const { departure, view, time, departed } = world()
  Object.assign(view, { lostResponses: 1, on: ['B', 'C', 'D'], held: 0 })
  await departure.begin('nA', true)
  await time.run(10_000)
  expect(departed()).toBe(true)
})

test.each([true, false])('a node that another has removed stops if it was registered: %s', async (isRegistered) => {
  const { view, state, time, departed } = world()
  view.isRegistered = isRegistered
  state.apply({ type: 'gone', gone: { host: HOSTS[0]!, goneMs: 0 } })
  await time.run(2_000)
  expect(departed()).toBe(isRegistered)
})

test('a running worker that is decommissioned stops, so that its node can replace it', async () => {
  const { departure, view, time, departed } = world()
  Object.assign(view, { isWorker: true, on: ['B', 'C', 'D'], held: 0 })
  await departure.begin('A', true)
  await time.run(10_000)
  expect(departed()).toBe(true)
})

test('a dead node that gossip has forgotten can be decommissioned by id', async () => {
  const { departure, view, state, time } = world(true)
  const member = { host: 'F' as NodeId, incarnation: 1, fenced: false, features: [], leaving: false }
  state.apply({ type: 'member', member })
  Object.assign(view, { hosts: [...HOSTS, 'F'], dead: ['F'], on: ['A', 'B', 'F'] })
  expect(await departure.begin('F', true)).toMatchObject({ node: 'F', state: 'leaving' })
  Object.assign(view, { on: ['A', 'B', 'C'] })
  await time.run(10_000)
  expect(departure.info('F')).toMatchObject({ state: 'gone' })
})

test('nodes replaced without a decommission are pruned to free member slots', async () => {
  const { view, state, time } = world(true)
  const join = (from: number, to: number) => {
    for (let i = from; i < to; i++) {
      const member = { host: `pod-${i}` as NodeId, incarnation: 1, fenced: false, features: [], leaving: false }
      state.apply({ type: 'member', member })
    }
  }
  // A few dead members are kept, so that a node can still return after days.
  join(0, 100)
  await time.run(4_000_000)
  expect(state.members.size).toBe(100 + HOSTS.length)
  // Three must be kept: one is alive, one is still in gossip, and a range names the third.
  const known = [...HOSTS, 'pod-7', 'pod-8', 'pod-9'] as NodeId[]
  // Like the balance controller's view, this includes the members that are leaving.
  const leaving = () => [...state.members.values()].flatMap((member) => (member.leaving ? [member.host] : []))
  Object.defineProperty(view, 'hosts', { get: () => [...known, ...leaving()] })
  Object.defineProperty(view, 'dead', { get: () => ['pod-8', 'pod-9', ...leaving()] })
  view.on = ['A', 'B', 'pod-9']
  join(100, META_LIMITS.membersMax - HOSTS.length)
  await time.run(3_500_000)
  expect(state.members.size).toBe(META_LIMITS.membersMax)
  await time.run(400_000)
  expect(state.members.size).toBeLessThan(META_LIMITS.membersMax / 2)
  expect(state.gone.size).toBeGreaterThan(100)
  expect(known.filter((host) => !state.members.has(host))).toEqual([])
})

test('a container that rejoins as a new node every few seconds does not fill the member list', async () => {
  const { view, state, time } = world(true)
  const pods = Array.from({ length: META_LIMITS.membersMax - HOSTS.length }, (_, i) => `pod-${i}` as NodeId)
  for (const host of pods) {
    state.apply({ type: 'member', member: { host, incarnation: 1, fenced: false, features: [], leaving: false } })
  }
  Object.assign(view, { hosts: [...HOSTS, ...pods], dead: pods, on: ['A', 'B', 'pod-9'] })
  await time.run(60_000)
  expect(state.gone.size).toBe(0)
  view.deadForMs = 600_000
  await time.run(120_000)
  expect(state.members.size).toBeLessThan(META_LIMITS.membersMax * 0.875)
  expect(state.members.size).toBeGreaterThan(META_LIMITS.membersMax * 0.8)
  expect(state.members.has('pod-9' as NodeId)).toBe(true)
})

test('an impossible decommission is refused, and a risky one needs --yes', async () => {
  const { departure, view, written } = world()
  view.dead = ['B', 'C']
  await expect(departure.begin('nA', true)).rejects.toThrow(
    /Cannot decommission nA: range "inbox-1" has no quorum: 1 of 3 voters/,
  )
  Object.assign(view, { dead: [], hosts: HOSTS.slice(0, 3) })
  await expect(departure.begin('nA', false)).rejects.toThrow(/Decommissioning nA requires --yes: range "inbox-1" goes/)
  expect(written).toEqual([])
  await departure.begin('nA', true)
  expect(await departure.cancel('nA')).toMatchObject({ state: 'member' })
  expect(departure.info('nA')).toMatchObject({ state: 'member' })
})

test.each([
  [true, ['B'], true],
  [false, ['B'], false],
  [true, [], false],
])(
  'the meta leader finishes the decommission of another node only if that node is dead: %j %j',
  async (leads, dead, gone) => {
    const { departure, view, time, state, departed } = world(leads)
    await departure.begin('nB', true)
    Object.assign(view, { dead, on: ['A', 'C', 'D'] })
    await time.run(10_000)
    expect(state.gone.has('B')).toBe(gone)
    expect(departed()).toBe(false)
  },
)

test('a decommission waits for an election, and is refused if no leader emerges', async () => {
  const { departure, view, time } = world()
  view.led = false
  const refusal = await time.resolve(departure.begin('nB', true).catch((error: Error) => error.message))
  expect(refusal).toBe('Cannot decommission nB: range "inbox-1" has no leader, so its replicas cannot be changed')
  time.clock.after(1_000, () => {
    view.led = true
  })
  expect(await time.resolve(departure.begin('nB', true))).toMatchObject({ state: 'leaving' })
})

test('a member that neither gossip nor any range names can be decommissioned by its id', async () => {
  const { departure, state, time } = world(true)
  state.apply({
    type: 'member',
    member: { host: 'F' as NodeId, incarnation: 1, fenced: false, features: [], leaving: false },
  })
  expect(await departure.begin('F', false)).toMatchObject({ state: 'leaving' })
  await time.run(10_000)
  expect(state.gone.has('F')).toBe(true)
})

test('a leaving node reports its own removal to a request that came before it', async () => {
  const { departure, view, time } = world()
  await departure.begin('nA', false)
  expect(await departure.progress('A')).toMatchObject({ state: 'leaving' })
  Object.assign(view, { on: ['B', 'C', 'D'], held: 0 })
  const progress = departure.progress('A')
  await time.run(6_000)
  expect(await progress).toEqual({ node: 'nA', id: 'A', state: 'gone', plan: null })
})
