/** A declared group loses no job under its default settings. */
import { expect, test } from 'vitest'
import { NO_LIMIT } from '../../../../src/domain/queue-limits.ts'
import { groupInbox } from '../../../../src/inbox/index.ts'
import { divide } from '../../../simulation/world/partitions.ts'
import { connected } from '../../../simulation/world/scripted-client.ts'
import { GROUP, GroupCluster, JOBS, TENANT } from './cluster.ts'

test('a group at its size limit refuses jobs, and delivers each one that it has acknowledged', async () => {
  const cluster = await GroupCluster.start()
  const { trial } = cluster
  await cluster.create({ bytesMax: '64Ki' })
  const publisher = await connected(trial.it, trial.follower, { id: 'camera' })
  const accepted: number[] = []
  const refusals = new Set<number | null>()
  for (let job = 0; job < 150; job++) {
    const { code } = await cluster.run(publisher.publish('data', String(job).padStart(600, '0')))
    if (code === 0) accepted.push(job)
    else refusals.add(code)
  }
  expect(accepted.length).toBeGreaterThan(90)
  expect([...refusals]).toEqual([0x97])
  const worker = await trial.connect('worker', { filter: JOBS, clean: true })
  await trial.msUntil(accepted.length)
  expect(worker.done).toEqual(accepted)
})

test('a worker that subscribes at QoS 0 and crashes takes no job with it', async () => {
  const cluster = await GroupCluster.start()
  const { trial } = cluster
  await cluster.create()
  await trial.publish(2_000)
  const careless = await connected(trial.it, trial.follower, { id: 'careless' })
  expect((await cluster.run(careless.subscribe(JOBS, 0))).code).toBe(0x83)
  await trial.wait(500)
  careless.leave('cut')
  expect(await cluster.queued()).toBe(2_000)
  await trial.connect('worker', { filter: JOBS, clean: true })
  await trial.msUntil(2_000)
  expect(trial.done.size).toBe(2_000)
})

test("the tenant's policy is that of undeclared groups only", async () => {
  const cluster = await GroupCluster.start({ groupQueueDropPolicy: 'newest', groupRequireAcks: false })
  expect(await cluster.create()).toMatchObject({ dropPolicy: 'refuse', requireAcks: false })
  expect(await cluster.update({ dropPolicy: 'oldest' })).toMatchObject({ dropPolicy: 'oldest' })
})

test("a group's queue has no limit, whether it is undeclared, declared or divided, and 0 removes one", async () => {
  const cluster = await GroupCluster.start()
  const { trial } = cluster
  const limits = async (): Promise<number[]> => {
    const queue = await cluster.run(cluster.parts.inbox.queues.report({ tenant: TENANT, inbox: groupInbox(GROUP) }))
    return [queue!.messagesMax, queue!.bytesMax]
  }
  await trial.register('worker', { filter: JOBS })
  expect(await limits()).toEqual([NO_LIMIT, NO_LIMIT])
  expect(await cluster.create()).toMatchObject({ messagesMax: 0, bytesMax: 0 })
  await cluster.run(divide(trial.leader.node!, TENANT, JOBS, 0, 0))
  await trial.publish(50)
  expect(await limits()).toEqual([NO_LIMIT, NO_LIMIT])
  await expect(cluster.update({ messagesMax: 10, dropPolicy: 'oldest' })).rejects.toThrow('would drop a part')
  await cluster.update({ messagesMax: 500, dropPolicy: 'oldest' })
  expect(await limits()).toEqual([500, NO_LIMIT])
  await cluster.update({ messagesMax: 0 })
  expect(await limits()).toEqual([NO_LIMIT, NO_LIMIT])
  await cluster.delete()
  expect(await limits()).toEqual([NO_LIMIT, NO_LIMIT])
})
