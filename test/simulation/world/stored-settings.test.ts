/** The cluster stores the settings that decide about stored data, and the nodes' files change them. */

import { expect, onTestFinished, test, vi } from 'vitest'
import { ALL_GATES } from '../../../src/cluster/feature-gates.ts'
import type { TenantId } from '../../../src/domain/ids.ts'
import { storedValues } from '../../../src/features/config/agreed/in-force.ts'
import { RAISED_META_LIMITS } from '../../../src/kv/meta/limits.ts'
import { fewerInCi } from '../../suite/long.ts'
import type { Machine } from './node.ts'
import { connected, PERSISTENT_SESSION, ScriptedClient } from './scripted-client.ts'
import { settle, votersFor } from './settled-cluster.ts'
import { configOf } from './setup.ts'
import { until } from './spread-cluster.ts'
import { BrokerWorld } from './world.ts'

type Three = [Machine, Machine, Machine]

const forAll = (...settings: string[]) => settings.map((text) => `tenants.default.${text}`)
const limits = (messages: number, seconds: number) =>
  forAll(
    'presence=true',
    `queueMessagesMax=${messages}`,
    `sessionExpirySecondsMax=${seconds}`,
    `presenceRetentionSeconds=${seconds}`,
  )

function writeFile(machine: Machine, settings: string[]): void {
  machine.config = configOf(settings)
}

async function cluster(files: string[][], gates = ALL_GATES) {
  const it = new BrokerWorld({ seed: 1, nodes: 3, gates })
  for (const [at, machine] of it.machines.entries()) writeFile(machine, files[at] ?? files[0]!)
  await settle(it)
  const reload = async (machine: Machine, settings: string[]) => {
    machine.node!.reload(configOf(settings))
    await it.world.run(1_000)
  }
  const restart = async (machine: Machine) => {
    await it.world.resolve(it.stop(machine))
    it.start(machine)
    await it.untilReady()
    await it.world.run(2_000)
  }
  const expectInForce = (values: object, tenant = 'default') => {
    for (const { node } of it.up) expect(node!.settings.of(tenant as TenantId)).toMatchObject(values)
  }
  const status = (key: string) => {
    const { ranges, settings } = it.up[0]!.node!
    const nameOf = (id: string) => 'abc'[it.machines.findIndex(({ hostId }) => hostId === id)]!
    return storedValues({ state: ranges.meta.state, settings, nameOf }, ranges.storedTenants).stored.find(
      (each) => each.key === key,
    )?.message
  }
  return { it, machines: it.machines as Three, reload, restart, expectInForce, status }
}

test.each(fewerInCi(['120', '210', '012', '021', '102', '201']))(
  'what one edited file has kept survives a power cut, with the boot order %s',
  async (order) => {
    const { it, machines, reload } = await cluster([limits(10, 60)])
    await reload(machines[0], limits(20, 3_600))
    const filters = { session: 't', member: '$share/g/t', idle: 'u' }
    for (const [id, filter] of Object.entries(filters))
      (await connected(it, machines[1], { id, filters: [filter], ...PERSISTENT_SESSION })).leave('disconnect')
    const payloads: string[] = []
    const publish = async (machine: Machine, count: number) => {
      const publisher = await connected(it, machine, { id: 'publisher' })
      for (let i = 0; i < count; i++) {
        payloads.push(String(payloads.length))
        expect((await it.world.resolve(publisher.publish('t', payloads.at(-1)!))).code).toBe(0)
      }
    }
    await publish(machines[1], 15)

    for (const machine of machines) it.crash(machine, { powerLoss: true })
    const [first, second, last] = [...order].map((at) => machines[Number(at)]!) as Three
    it.start(first)
    await it.world.run(4_000)
    it.start(second)
    await until(it, () => it.up.every(({ node }) => node!.ready))
    await it.world.run(10_000)
    for (const machine of [first, second]) await publish(machine, 2)
    const idle = await connected(it, second, { id: 'idle', ...PERSISTENT_SESSION })
    idle.leave('disconnect')
    await it.world.run(65_000)
    it.start(last)
    await it.untilReady()

    const received = async (fields: Parameters<typeof connected>[2]) => {
      const { got } = await connected(it, last, fields)
      await it.world.run(2_000)
      return got
    }
    for (const id of ['session', 'member']) expect(await received({ id, ...PERSISTENT_SESSION })).toEqual(payloads)
    expect(await received({ id: 'watcher', filters: ['$presence/idle'] })).toHaveLength(1)
    expect((await it.world.resolve(new ScriptedClient(it, last).connect('idle', PERSISTENT_SESSION))).present).toBe(
      true,
    )
  },
)

test('an edit applies, an unchanged file undoes nothing, and a lower limit waits for all files', async () => {
  const usual = forAll('queueMessagesMax=10000')
  const { it, machines, reload, restart, expectInForce, status } = await cluster([usual])
  const [a, b, c] = machines
  const raised = forAll('queueMessagesMax=20000', 'orderedGroups=x,y')
  await reload(a, [
    ...raised,
    'tenants.acme.queueQos0=true',
    'tenants.acme.queueBytesMax=1M',
    ...forAll('maximumQos=1'),
  ])
  await restart(c)
  expectInForce({ queueMessagesMax: 20_000, groupQueueMessagesMax: 20_000, orderedGroups: ['x', 'y'] })
  expectInForce({ queueQos0: true, queueBytesMax: 0 }, 'acme')
  expect(machines.map(({ node }) => node!.settings.of('acme' as TenantId).maximumQos)).toEqual([1, 2, 2])
  expect(status('tenants.default.queueMessagesMax')).toContain('is 20000, from the file of a. The file differs on b, c')
  expect(status('tenants.acme.queueBytesMax')).toMatch(/waits for b, c: .*settings set acme queueBytesMax=1000000`/)

  for (const machine of machines) await reload(machine, raised)
  expectInForce({ groupQueueMessagesMax: 20_000, queueQos0: false }, 'acme')
  await it.world.resolve(it.stop(c))
  for (const machine of [a, b]) await reload(machine, usual)
  expectInForce({ queueMessagesMax: 20_000, orderedGroups: [] })
  expect(status('tenants.default.queueMessagesMax')).toMatch(/waits for c: .*--all-tenants queueMessagesMax=10000`/)
  writeFile(c, usual)
  it.start(c)
  await it.world.run(8_000)
  expectInForce({ queueMessagesMax: 10_000, groupQueueMessagesMax: 10_000 })
  expect(status('tenants.default.queueMessagesMax')).not.toMatch(/waits|differs/)
  // No limit is the highest one, so one file is enough to remove it.
  await reload(a, [])
  expectInForce({ queueMessagesMax: 0 })
})

test("a new node's first file undoes nothing, and replicas are reduced only when all files agree", async () => {
  const fewer = 'retain.replicas=1'
  const { it, machines, restart, expectInForce, status } = await cluster([
    forAll('queueMessagesMax=50', 'delayedMessagesMax=5'),
    forAll('queueMessagesMax=5', 'delayedMessagesMax=9', 'forceTransient=true'),
    [fewer, ...forAll('queueQos0=true')],
  ])
  expectInForce({ queueMessagesMax: 50, delayedMessagesMax: 5, forceTransient: false, queueQos0: true })
  expect(status('retain.replicas')).toMatch(/is 3, by default.* waits for a, b: .*services.retain.voters 1`/)
  for (const machine of machines.slice(0, 2)) {
    expect(votersFor(it, 'retain')).toHaveLength(3)
    writeFile(machine, [fewer])
    await restart(machine)
  }
  await until(it, () => votersFor(it, 'retain').length === 1)
})

test('a node that missed an edit stores no session with its outdated values', async () => {
  const { it, machines, reload } = await cluster([limits(10, 60)])
  const [a, , c] = machines
  await it.world.resolve(it.stop(c))
  await reload(a, limits(20, 3_600))
  it.isolate(c)
  it.start(c)
  await it.world.run(4_000)
  await it.untilListening(c)
  const early = new ScriptedClient(it, c).connect('device', PERSISTENT_SESSION)
  await it.world.run(100)
  it.heal()
  const { code, tookMs } = await it.world.resolve(early)
  // The wait for the session's range would end with the same code after 4 s.
  expect([code, tookMs < 4_000]).toEqual([0x88, true])
  await connected(it, c, { id: 'device', ...PERSISTENT_SESSION })
})

test('settings that do not fit follow the file, are reported, and are stored once they fit', async () => {
  const { it, machines, reload, expectInForce } = await cluster([[]])
  const { ranges, settings, broker } = machines[0].node!
  const { storedSettings } = broker
  const limits = { ...RAISED_META_LIMITS }
  const free = () => void Object.assign(RAISED_META_LIMITS, limits)
  onTestFinished(free)
  Object.assign(RAISED_META_LIMITS, { settingsMax: 1 })
  const file = [
    ...Array.from({ length: 600 }, (_, i) => `tenants.t${i}.queueQos0=true`),
    ...['queueMessagesMax=0', 'orderedGroups=x', 'queueBytesMax=1M'].map((each) => `tenants.t599.${each}`),
    'tenants.local.maximumQos=1',
    ...forAll('presence=true'),
  ]
  for (const machine of machines) await reload(machine, file)
  const stated = { queueMessagesMax: 0, groupQueueMessagesMax: 0, orderedGroups: ['x'], presence: true }
  expectInForce({ ...stated, queueBytesMax: 0 }, 't599')
  const [warning] = storedSettings.warnings()
  expect(warning).toMatch(/not stored for 601 of them.*the limit is 1 settings/)
  expect(ranges.clusterSettings.comparison().differences).toMatchObject([{ message: warning }])
  const decisions = vi.spyOn(settings, 'layers')
  await it.world.run(2_000)
  expect(decisions.mock.calls.length).toBeLessThan(600)

  free()
  await it.world.run(5_000)
  expectInForce({ ...stated, queueBytesMax: 1e6 }, 't599')
  expect([storedSettings.warnings(), ranges.clusterSettings.comparison().differing]).toEqual([[], 0])
  expect(ranges.meta.state.setting('files:tenants', 'local')).toBeNull()
})

test('5,000 tenants are stored with a few decisions for each', { tags: 'long' }, async () => {
  const { it, machines, reload, expectInForce } = await cluster([[]])
  const file = Array.from({ length: 5_000 }, (_, i) => `tenants.t${i}.queueMessagesMax=500`)
  const decisions = vi.spyOn(machines[0].node!.settings, 'layers')
  for (const machine of machines) await reload(machine, file)
  await it.world.run(5_000)
  expectInForce({ queueMessagesMax: 500 }, 't4999')
  expect(decisions.mock.calls.length).toBeLessThan(60 * file.length)
})

test('when the gate opens, the values that keep the most stay in force throughout', { tags: 'long' }, async () => {
  const older = ALL_GATES.filter((gate) => gate !== 'stored-settings')
  const files = [limits(10, 60), [...limits(20, 60), 'tenants.acme.queueQos0=true'], limits(10, 600)]
  const { it, machines, expectInForce, status } = await cluster(files, older)
  const changes: string[] = []
  for (const machine of machines) await it.stop(machine)
  it.declare(ALL_GATES)
  for (const machine of machines) it.start(machine)
  await it.world.runUntil(() => machines.every(({ node }) => node!.isListening && node!.admin.health().ready))
  expectInForce({ queueMessagesMax: 20, sessionExpirySecondsMax: 600, queueQos0: true }, 'acme')
  for (const machine of machines) machine.node!.settings.onChange((tenant) => changes.push(tenant))
  await it.world.run(5_000)
  expect(status('tenants.default.queueMessagesMax')).toContain('is 20, from the file of b')
  expect(changes).toEqual([])
})
