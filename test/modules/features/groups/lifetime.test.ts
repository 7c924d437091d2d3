import { expect, test, vi } from 'vitest'
import { groupInbox, groupRoute, partitionInbox } from '../../../../src/inbox/index.ts'
import { checkDisk } from '../../../simulation/world/disks.ts'
import { divide } from '../../../simulation/world/partitions.ts'
import { connected } from '../../../simulation/world/scripted-client.ts'
import { LIMITS } from '../../inbox/harness.ts'
import { GROUP, GroupCluster, JOBS, TENANT } from './cluster.ts'

const CLEAN = { filter: JOBS, clean: true }
const STUCK = { omits: () => true }

test('a declared group keeps its messages in all partitions, whatever its members and nodes do', async () => {
  const cluster = await GroupCluster.start()
  const { trial } = cluster
  const { it } = trial
  await cluster.create({ attemptsMax: 0 })
  await cluster.run(divide(trial.leader.node!, TENANT, JOBS, 0, 0))
  await (await trial.connect('idle', CLEAN)).stop()
  await trial.publish(100)
  const child = { tenant: TENANT, inbox: partitionInbox(groupInbox(GROUP), 1) }
  expect((await cluster.run(cluster.parts.inbox.queued(child)))!.messages).toBeGreaterThan(0)

  await trial.register('worker', { filter: JOBS, ...STUCK })
  await trial.connect('worker', { ...CLEAN, ...STUCK, version: 5 })
  await trial.wait(100)
  for (const machine of it.machines) it.crash(machine)
  for (const machine of it.machines) it.start(machine)
  await it.untilReady()
  await trial.connect('last', CLEAN)
  await trial.msUntil(100)
  await trial.wait(500)
  expect(await cluster.queued()).toBe(0)

  await cluster.delete()
  expect([await cluster.queued(), cluster.isRouted]).toEqual([null, false])
  expect(await cluster.run(cluster.parts.inbox.queued(child))).toBeNull()
})

test('an unused group outlasts the scan for stale members, and gets a lost route back', { tags: 'long' }, async () => {
  const cluster = await GroupCluster.start()
  await cluster.create()
  await cluster.run(divide(cluster.trial.leader.node!, TENANT, JOBS, 0, 0))
  await cluster.trial.publish(20)
  await cluster.run(cluster.parts.dist.change({ op: 'remove', ...groupRoute(GROUP, Number.MAX_SAFE_INTEGER) }))
  expect(cluster.isRouted).toBe(false)
  for (let i = 0; i < 31; i++) await cluster.trial.wait(10_000)
  expect([await cluster.queued(), cluster.isRouted]).toEqual([20, true])
})

test('declaring keeps the backlog and the members, and deleting leaves them an empty undeclared group', async () => {
  const cluster = await GroupCluster.start()
  const { trial } = cluster
  await trial.register('old', { filter: JOBS, qos: 2 })
  await trial.publish(50, 4_000, { qos: 2 })
  await expect(cluster.create({ messagesMax: 10, dropPolicy: 'oldest' })).rejects.toThrow(
    'would drop a part of the 50 messages',
  )
  const clean = await trial.connect('clean', { ...CLEAN, workMs: 200, window: 1 })
  await cluster.create()
  const old = await trial.connect('old', { filter: JOBS, qos: 2, workMs: 200, window: 1 })
  const levels = new Set<number>()
  old.client.onPacket = (packet) => packet.cmd === 'publish' && levels.add(packet.qos)
  await trial.msUntil()
  expect([...levels]).toEqual([1])
  expect(clean.done.length).toBeGreaterThan(10)
  expect((await cluster.run(old.client.subscribe(JOBS, 2))).code).toBe(1)

  await trial.publish(50)
  await cluster.delete()
  await trial.wait(1_500)
  expect([await cluster.queued(), clean.client.closed, old.client.closed]).toEqual([0, false, true])
  expect(trial.done.size).toBeLessThan(55)
  const back = await trial.connect('old', { filter: JOBS, workMs: 200, window: 1 })
  trial.done.clear()
  await trial.publish(10)
  await trial.msUntil(10)
  expect(Math.min(...trial.done)).toBe(100)
  expect(Math.min(back.done.at(-1)!, clean.done.at(-1)!)).toBeGreaterThanOrEqual(100)
})

test("the definition overrides the tenant's settings, also for QoS 0, and a change applies to connected members", async () => {
  const cluster = await GroupCluster.start({ groupQueueMessagesMax: 5, orderedGroups: ['jobs'] })
  const { trial } = cluster
  const first = await trial.connect('first', CLEAN)
  first.worker.pause()
  await cluster.create({ messagesMax: 40, dropPolicy: 'newest', orderKey: 'none', window: 2 })
  await trial.register('persistent', { filter: JOBS })
  await trial.publish(30)
  const sensor = await connected(trial.it, trial.follower, { id: 'sensor' })
  for (let i = 0; i < 30; i++) void sensor.publish('data', String(1_000 + i), { qos: 0 })
  await trial.wait(500)
  expect([await cluster.queued(), first.client.got.length]).toEqual([40, 2])

  await cluster.update({ window: 7, messagesMax: 1_000 })
  await trial.wait(1_500)
  expect(first.client.got.length).toBe(7)
  first.worker.resume()
  await trial.wait(1_000)
  expect([await cluster.queued(), first.client.got.length]).toEqual([0, 40])

  const second = await trial.connect('second', CLEAN)
  await cluster.update({ orderKey: 'topic' })
  await trial.publish(60)
  await trial.wait(1_000)
  expect([first.client.got.length - 40, second.client.got.length].sort()).toEqual([0, 60])

  const lines: string[] = []
  trial.it.onLogLine = (line) => lines.push(line)
  for (const filter of ['$share/jobs/other', '$oshare/jobs/data'])
    expect((await cluster.run(sensor.subscribe(filter, 2))).code).toBe(2)
  expect(lines.filter((line) => line.includes('differs from the declared group'))).toHaveLength(1)
})

test('an interrupted change is finished, and a late step of an earlier one does nothing', async () => {
  const cluster = await GroupCluster.start()
  const { trial } = cluster
  const { declared } = cluster.parts.inbox
  const failOnce = (step: 'declare' | 'undeclare') => vi.spyOn(declared, step).mockRejectedValueOnce(new Error('crash'))
  failOnce('declare')
  await expect(cluster.create()).rejects.toThrow('is stored, but not in effect yet')
  await trial.wait(3_000)
  const [first] = cluster.parts.groups.list(TENANT)
  await trial.publish(10)
  expect([first!.state, await cluster.queued()]).toEqual(['collecting', 10])

  failOnce('undeclare')
  await expect(cluster.delete()).rejects.toThrow('is deleted, but its messages are not yet')
  await trial.wait(3_000)
  await cluster.run(declared.declare(GROUP, first!, first!.version))
  expect([await cluster.queued(), cluster.isRouted]).toEqual([null, false])

  const second = await cluster.create()
  await trial.publish(10)
  failOnce('undeclare')
  await expect(cluster.delete()).rejects.toThrow('is deleted')
  await cluster.create()
  await trial.publish(3)
  await cluster.run(declared.undeclare(GROUP, second.version + 1, LIMITS))
  await trial.wait(3_000)
  expect([await cluster.queued(), cluster.isRouted]).toEqual([3, true])
})

test("a node's file declares a group, but neither drops its backlog nor brings it back", async () => {
  const cluster = await GroupCluster.start()
  const { trial } = cluster
  const catalog = cluster.catalogOf(trial.follower)
  const errors: string[] = []
  trial.it.onErrorLine = (_, { message }) => errors.push(message)
  const inherited = { messagesMax: null, bytesMax: null, dropPolicy: null, orderKey: null }
  const jobs = { tenant: TENANT, filter: 'data', window: 32, ackTimeoutSeconds: 0, attemptsMax: 5, ...inherited }
  const problemsOf = async (options: object | null): Promise<string> => {
    catalog.configure(options === null ? {} : { jobs: { ...jobs, ...options } })
    await cluster.run(catalog.whenConfigured(5_000))
    return catalog.configured
      .notInEffect()
      .map(({ problem = 'pending' }) => problem)
      .join()
  }
  expect(await problemsOf({})).toBe('')
  await trial.publish(20)
  await expect(cluster.delete()).rejects.toThrow("is defined in a node's configuration file")
  expect(await problemsOf({ filter: 'other' })).toContain('filter: cannot be changed')
  expect(await problemsOf({ messagesMax: 5, dropPolicy: 'oldest' })).toContain('would drop a part of the 20 messages')
  expect(await problemsOf(null)).toBe('')
  await trial.publish(1)
  expect(await cluster.queued()).toBe(21)

  await cluster.delete()
  expect(await problemsOf({})).toContain('Group "jobs" was deleted')
  expect(await cluster.queued()).toBeNull()
  await cluster.create()
  await trial.wait(2_000)
  expect(catalog.list(TENANT)).toMatchObject([{ declaredBy: [trial.follower.hostId] }])
  expect(errors).toEqual(Array(3).fill(expect.stringContaining('Cannot apply a group definition')))
})

test("a group's messages count against the storage quota until it is deleted", { tags: 'long' }, async () => {
  const cluster = await GroupCluster.start({ persistentSessionBytesMax: 100_000 })
  const { trial } = cluster
  for (const { node } of trial.it.up) node!.quotas.start()
  await cluster.create()
  const client = await connected(trial.it, trial.leader, { id: 'sensor' })
  const payload = 'x'.repeat(10_000)
  for (let i = 0; i < 15; i++) {
    void client.publish('data', payload, { qos: 0 })
    await trial.wait(1_000)
  }
  expect([9, 10]).toContain(await cluster.queued())
  expect((await cluster.run(client.publish('data', payload))).code).toBe(0x97)
  await cluster.delete()
  await cluster.create()
  await trial.wait(2_000)
  expect((await cluster.run(client.publish('data', payload))).code).toBe(0)
})

test('a tenant has at most 100 declared groups', { tags: 'long' }, async () => {
  const cluster = await GroupCluster.start()
  for (let i = 0; i < 100; i++) await cluster.run(cluster.parts.groups.create(TENANT, `g${i}`, { filter: 'a' }))
  await expect(cluster.create()).rejects.toMatchObject({ code: 'QUOTA_EXCEEDED' })
})

async function replacePods(membersMax: number): Promise<GroupCluster> {
  const cluster = await GroupCluster.start({ groupMembersMax: membersMax })
  const { trial } = cluster
  for (let i = 0; i < membersMax; i++) await (await trial.connect(`pod-${i}`, { filter: JOBS })).stop()
  await cluster.run(divide(trial.leader.node!, TENANT, JOBS, 0, 0))
  await trial.publish(60)
  const workers = []
  for (const id of ['new', 'newer', 'pod-0'])
    workers.push(await trial.connect(id, { filter: JOBS, workMs: 100, window: 1 }))
  await trial.msUntil()
  expect(workers.map(({ done, client }) => done.length > 5 && !client.closed)).toEqual([true, true, true])
  return cluster
}

test('idle offline members make room in a full group, and connected ones do not', async () => {
  const cluster = await replacePods(3)
  const { client } = await cluster.trial.connect('surplus', { filter: 'other', version: 5 })
  expect((await cluster.run(client.subscribe(JOBS))).code).toBe(0x97)
})

test.each([false, true])('evicted sessions keep a backlog until the last one ends (divided: %s)', async (isDivided) => {
  const cluster = await GroupCluster.start({ groupMembersMax: 1 })
  const { trial } = cluster
  const end = async (id: string) => {
    await (await trial.connect(id, { filter: 'other', clean: true })).stop()
    await trial.wait(500)
  }
  for (const id of ['a', 'b', 'c', 'd']) await (await trial.connect(id, { filter: JOBS })).stop()
  if (isDivided) await cluster.run(divide(trial.leader.node!, TENANT, JOBS, 0, 0))
  await trial.publish(30)
  await trial.wait(3_000)
  expect(trial.it.up.flatMap((machine) => checkDisk(machine) ?? [])).toEqual([])
  for (const id of ['b', 'd', 'a']) await end(id)
  await trial.publish(30)
  const last = await trial.connect('c', { filter: JOBS })
  await trial.msUntil(60)
  expect(trial.done.size).toBe(60)
  await last.stop()
  await end('c')
  expect([await cluster.queued(), cluster.isRouted]).toEqual([null, false])
})

test('new workers join after 1,000 pods have come and gone', { tags: 'long' }, async () => {
  expect((await replacePods(1_000)).trial.done.size).toBe(60)
})
