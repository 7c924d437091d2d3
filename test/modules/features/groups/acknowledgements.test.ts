import { expect, test } from 'vitest'
import { describeProblems } from '../../../../src/features/queues/cli/problems.ts'
import { storedView } from '../../../../src/features/queues/views.ts'
import { groupInbox, type WholeQueue } from '../../../../src/inbox/index.ts'
import { divide } from '../../../simulation/world/partitions.ts'
import { connected, ScriptedClient } from '../../../simulation/world/scripted-client.ts'
import { GROUP, GroupCluster, JOBS, TENANT } from './cluster.ts'

const OMITS = { filter: JOBS, omits: () => true }

async function reportOf(cluster: GroupCluster): Promise<WholeQueue> {
  await cluster.trial.wait(500)
  return (await cluster.run(cluster.parts.inbox.queues.report({ tenant: TENANT, inbox: groupInbox(GROUP) })))!
}

/** Connects an MQTT 3.1.1 client that acknowledges nothing, and records the QoS of its messages. */
async function connect(cluster: GroupCluster, id: string, clean: boolean) {
  const client = new ScriptedClient(cluster.trial.it, cluster.trial.follower, 4)
  const levels: number[] = []
  client.acknowledges = false
  client.onPublish = ({ qos }) => levels.push(qos)
  await cluster.run(client.connect(id, { clean, keepalive: 0 }))
  return { client, levels }
}

test('jobs that leave at QoS 0 are counted, until the group requires acknowledgements of all its members', async () => {
  const cluster = await GroupCluster.start()
  const { trial } = cluster
  await cluster.create({ window: 2, requireAcks: false })
  await cluster.run(divide(trial.leader.node!, TENANT, JOBS, 0, 0))
  const clean = await connect(cluster, 'clean', true)
  const stored = await connect(cluster, 'stored', false)
  for (const { client } of [clean, stored]) expect((await cluster.run(client.subscribe(JOBS, 0))).code).toBe(0)
  await trial.publish(40)
  expect(await reportOf(cluster)).toMatchObject({ messages: 0, sentAtQos0: 40, usesQos0: true })
  stored.client.leave('disconnect')

  await cluster.update({ requireAcks: true })
  await trial.wait(100)
  clean.levels.length = 0
  const resumed = await connect(cluster, 'stored', false)
  const sensor = await connected(trial.it, trial.follower, { id: 'sensor' })
  for (let i = 0; i < 30; i++) void sensor.publish('data', String(i), { qos: 0 })
  expect(await reportOf(cluster)).toMatchObject({ messages: 30, sentAtQos0: 40, usesQos0: false })
  expect([clean.levels, resumed.levels]).toEqual([
    [1, 1],
    [1, 1],
  ])
  for (const { client } of [clean, resumed]) {
    expect((await cluster.run(client.subscribe(JOBS, 0))).code).toBe(0x80)
    client.leave('disconnect')
  }
  await trial.connect('worker', { filter: JOBS, clean: true })
  await trial.msUntil(30)
  expect(await reportOf(cluster)).toMatchObject({ messages: 0, sentAtQos0: 40 })
})

test('a member that has timed out counts as connected until its client or its node has gone', async () => {
  const cluster = await GroupCluster.start({ orderedGroups: ['jobs'], groupSilenceSecondsMax: 1 })
  const { trial } = cluster
  const first = await trial.connect('first', OMITS)
  await trial.connect('second', OMITS)
  await trial.connect('third', { ...OMITS, clean: true })
  await trial.publish(30)
  await trial.wait(7_000)
  expect((await reportOf(cluster)).consumers).toBe(3)
  first.client.leave('cut')
  expect((await reportOf(cluster)).consumers).toBe(2)
  trial.it.crash(trial.follower)
  await trial.wait(20_000)
  expect((await reportOf(cluster)).consumers).toBe(0)
})

test('a group that is stuck without a timeout names the cause and the setting', { tags: 'long' }, async () => {
  const cluster = await GroupCluster.start()
  await cluster.create({ window: 2 })
  for (const id of ['a', 'b', 'c']) await cluster.trial.connect(id, { ...OMITS, clean: true })
  await cluster.trial.publish(30)
  for (let i = 0; i < 7; i++) await cluster.trial.wait(10_000)
  expect(describeProblems(storedView(await reportOf(cluster), { of: String }), 'acme')).toMatch(
    /3 connected consumers hold \d+ unacknowledged.*no ack timeout.*groups update jobs --ack-timeout 2m --tenant acme/,
  )
})

test('an ordered group counts exactly the workers that its timeout has left connected', { tags: 'long' }, async () => {
  const cluster = await GroupCluster.start({ groupSilenceSecondsMax: 3 })
  await cluster.create({ orderKey: 'publisher' })
  const clients: ScriptedClient[] = []
  for (const id of ['a', 'b', 'c'])
    clients.push((await cluster.trial.connect(id, { ...OMITS, clean: id !== 'a' })).client)
  await cluster.trial.publish(30)
  for (let i = 0; i < 6; i++) {
    await cluster.trial.wait(2_100)
    expect((await reportOf(cluster)).consumers).toBe(clients.filter(({ closed }) => !closed).length)
  }
  expect(clients.some(({ closed }) => closed)).toBe(true)
})
