/** The key spaces' part of deleting a tenant. */
import { expect, test } from 'vitest'
import type { TenantId } from '../../../src/domain/ids.ts'
import type { FeatureContext, FeatureDescriptor } from '../../../src/features/descriptor.ts'
import { FEATURES } from '../../../src/features/index.ts'
import type { TenantData } from '../../../src/features/tenant/deletion/tenant-data.ts'
import { rowsOf } from '../../../src/kv/engine/scan.ts'
import { areAdjacent } from '../../../src/kv/range/merge.ts'
import { messageOf, STREAM } from '../../modules/stream/store/harness.ts'
import { checkDisk } from './disks.ts'
import type { Machine } from './node.ts'
import { saveRules } from './save-rules.ts'
import { connected, PERSISTENT_SESSION } from './scripted-client.ts'
import { settledCluster } from './settled-cluster.ts'
import type { BrokerWorld } from './world.ts'

const SPACES = ['inbox', 'dist', 'retain', 'delayed', 'stream'] as const
const TENANT = 'acme' as TenantId
const NEIGHBOURS = ['acm', 'acme-2']

async function fill(it: BrokerWorld, tenant: string, sessions: number): Promise<void> {
  const { world } = it
  const machine = it.up[0]!
  const username = `${tenant}/u`
  await world.resolve(saveRules(it, [{ name: 'c', filter: 'in', changed: 'text', publish: { topic: 'out' } }], tenant))
  const will = { topic: 'will', payload: Buffer.from('gone'), retain: true, properties: { willDelayInterval: 3_000 } }
  for (let i = 0; i < sessions; i++) {
    const filters = i === 0 ? ['in', '$share/g/in', '$oshare/g/in'] : ['in']
    const client = await connected(it, machine, { id: `c${i}`, username, will, filters, ...PERSISTENT_SESSION })
    client.leave('cut')
  }
  await world.run(500)
  const sender = await connected(it, machine, { id: 'sender', username, ...PERSISTENT_SESSION })
  for (const topic of ['in', '$delayed/3000/in']) await world.resolve(sender.publish(topic, 'x', { qos: 2 }))
  const retained = { retain: true, properties: { messageExpiryInterval: 3_000 } }
  for (let i = 0; i < sessions; i++)
    await world.resolve(Promise.all([0, 1, 2, 3].map((n) => sender.publish(`r/${i}/${n}`, 'x', retained))))
  sender.leave('disconnect')
  const { store } = machine.node!.dataPlane.parts.streams
  const stream = { ...STREAM, tenant: tenant as TenantId, partitions: 2 }
  await world.resolve(store.configure(stream))
  await world.resolve(
    new Promise((done) => store.append(stream, 1, { message: messageOf('a', 'x'), dedup: null }, done)),
  )
  await world.run(2_000)
}

function dataOf({ node }: Machine): TenantData[] {
  const spaces = FEATURES.map(({ keySpace }: FeatureDescriptor) => keySpace?.name)
  return SPACES.map((space) => node!.dataPlane.running[spaces.indexOf(space)]!.tenantData!)
}

/** Returns the stored rows that match, without the start key with which a range's own records begin. */
function rows({ process, disk }: Machine, pattern: RegExp): string[] {
  const text = (bytes: Uint8Array) => Buffer.from(bytes).toString('latin1')
  return SPACES.flatMap((space) =>
    Array.from(
      rowsOf(process.disk(disk).cursor(space, {})),
      ({ key, value }) => `${space} ${text(key)} ${text(value)}`,
    ),
  )
    .map((row) => row.replaceAll('acme\0c8x\0', '').replaceAll('acme\x01r\x018x', ''))
    .filter((row) => pattern.test(row))
}

test('a tenant leaves no key after splits, a merge and a crash, and its neighbours keep theirs', async () => {
  const it = await settledCluster(1, 3)
  const { world } = it
  const [first, second] = it.machines as [Machine, Machine]
  const stats = () =>
    it.up.map(({ node }) => {
      const { inbox, retain, dist } = node!.dataPlane.parts
      return [(inbox as FeatureContext['inbox']).stored.named(10), retain.stats(), dist.stats().routes]
    })
  for (const tenant of NEIGHBOURS) await fill(it, tenant, 2)
  const statsBefore = stats()
  await fill(it, TENANT, 80)
  const cuts = [
    ['inbox', 'acm\0z\0'],
    ['inbox', 'acme\0c8x\0'],
    ['inbox', 'acme\0c4\0'],
    ['retain', 'acme\x01r\x018x'],
    ['dist', 'acme\0in\0\x02c4'],
    ['stream', `acme\0${STREAM.id}\x01`],
  ] as const
  for (const [space, key] of cuts) {
    await world.resolve(Promise.any(it.up.map(({ node }) => node!.ranges.store.split(space, Buffer.from(key)))))
    await world.run(2_000)
  }
  // The timer that the split has left for this client becomes stale, and the merge brings the client back to it.
  const returned = await connected(it, first, { id: 'c5', ...PERSISTENT_SESSION })
  returned.leave('disconnect')
  const ranges = first.node!.ranges.storeReports.rangesOf('inbox')
  const right = ranges.find(({ start }) => start && Buffer.from(start).includes('c4'))!
  const left = ranges.find((each) => areAdjacent(each, right))!
  await world.resolve(Promise.any(it.up.map(({ node }) => node!.ranges.store.merge(left.id, right.id))))
  await world.run(2_000)

  const [own, others] = [/acme(?!-2)/, /acm(?!e)(?!.z)|acme-2/]
  const count = () => world.resolve(dataOf(second)[0]!.count(TENANT))
  const kept = () =>
    rows(second, others).filter((row) => !row.startsWith('inbox \0') && !row.startsWith('inbox acm\0z'))
  const keptBefore = kept()
  expect(new Set(rows(second, own).map((row) => row.split(' ')[0]))).toEqual(new Set(SPACES))
  expect(await count()).toEqual({ sessions: 81, queuedMessages: 82 })

  for (const data of dataOf(first)) data.remove(TENANT).catch(() => {})
  await world.run(5)
  it.crash(first)
  for (const data of dataOf(second)) while (!(await world.resolve(data.remove(TENANT))));
  it.start(first)
  await it.untilReady()
  await world.run(3_000)

  expect(it.up.flatMap((machine) => rows(machine, own))).toEqual([])
  expect(kept()).toEqual(keptBefore)
  expect(await count()).toEqual({ sessions: 0, queuedMessages: 0 })
  expect(stats()).toEqual(statsBefore)
  expect(it.up.map(({ node }) => node!.dataPlane.parts.inbox.stats().willsFired)).toEqual([0, 0, 0])
  for (const machine of it.up) expect(checkDisk(machine)).toBeNull()
})
