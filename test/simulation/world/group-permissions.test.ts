/** A declared group whose members may read only some of its jobs, on three simulated nodes. */

import { beforeAll, describe, expect, onTestFinished, test, vi } from 'vitest'
import type { TenantId } from '../../../src/domain/ids.ts'
import { groupInbox } from '../../../src/inbox/index.ts'
import { CatalogCopy } from '../../../src/kv/catalog/copy.ts'
import { checkDisk } from './disks.ts'
import { connected, type ScriptedClient, TENANT } from './scripted-client.ts'
import { settle } from './settled-cluster.ts'
import { BrokerWorld } from './world.ts'

const tenant = TENANT as TenantId
const KEYS = 20
const it = new BrokerWorld({ seed: 1, nodes: 3 })
/** These clients may read only the topics that end in their id. */
const restricted = new Set<string>()
let denials = 0
let groups = 0
let publisher: ScriptedClient

function authenticate({ clientId }: { clientId: string }) {
  const receive = (topic: string): boolean => {
    const isAllowed = !restricted.has(clientId) || topic.endsWith(clientId)
    if (!isAllowed) denials++
    return isAllowed
  }
  const permissions = {
    all: false,
    atHand: true,
    filtersDeliveries: true,
    publish: () => true,
    subscribe: () => true,
    receive,
  }
  return { result: 'accepted', identity: { tenant, user: clientId, attributes: {}, permissions } } as const
}

beforeAll(async () => {
  it.auth = { name: 'test', generation: 0, authenticate }
  await settle(it)
  publisher = await connected(it, it.up[0]!, { id: 'publisher' })
})

async function setUp(jobs: number, settings: object) {
  const { world } = it
  const { parts } = it.up[0]!.node!.dataPlane
  const name = `g${groups++}`
  const filter = `${name}/#`
  await world.resolve(parts.groups.create(tenant, name, { filter, ...settings }))
  for (let job = 0; job < jobs; job += KEYS) {
    await world.resolve(
      Promise.all(Array.from({ length: KEYS }, (_, key) => publisher.publish(`${name}/${key}`, `${job + key}`))),
    )
  }
  const arrivals: number[] = []
  const join = async (id: string) => {
    const member = await connected(it, it.up[1]!, { id })
    member.onPacket = (packet) => {
      if (packet.cmd === 'publish' && !restricted.has(id)) arrivals.push(Number(packet.payload))
    }
    await world.resolve(member.subscribe(`$share/${name}/${filter}`))
    return member
  }
  const id = `guest-${name}`
  restricted.add(id)
  const inbox = groupInbox({ tenant, group: name, filter, ordered: false })
  return {
    id,
    guest: await join(id),
    join,
    arrivals,
    publishOwn: () => world.resolve(publisher.publish(`${name}/${id}`, 'own')),
    report: () => world.resolve(parts.inbox.queues.report({ tenant, inbox })),
    change: () => world.resolve(parts.groups.update(tenant, name, { filter, ...settings, attemptsMax: 9 })),
  }
}

const upTo = (length: number) => Array.from({ length }, (_, i) => i)
const byKey = (jobs: number[]) => jobs.toSorted((a, b) => (a % KEYS) - (b % KEYS))

describe.each(['topic', 'none'])('with the key %s', (orderKey) => {
  async function keepsJobs(jobs: number, waitMs: number): Promise<void> {
    const { id, guest, join, arrivals, report } = await setUp(jobs, { orderKey, messagesMax: 50_000 })
    await it.world.run(waitMs)
    const before = denials
    await it.world.run(2_000)
    expect(denials).toBe(before)
    expect(await report()).toMatchObject({ messages: jobs, unacknowledged: 0, deadLetters: 0, dropped: 0 })
    expect(it.up.flatMap((machine) => checkDisk(machine) ?? [])).toEqual([])
    if (orderKey === 'none') guest.leave('disconnect')
    await join(`after-${id}`)
    await it.world.runUntil(() => arrivals.length >= jobs, 100_000)
    expect(byKey(arrivals)).toEqual(byKey(upTo(jobs)))
  }

  test('jobs that no member may read stay queued for one that may', () => keepsJobs(100, 1_000))

  test('so does a backlog that is longer than the waiting lists', { tags: 'long' }, () => keepsJobs(21_000, 60_000))

  test('the member gets its own jobs, and the others once it is permitted', async () => {
    const { id, guest, arrivals, publishOwn, report, change } = await setUp(40, {
      orderKey,
      messagesMax: 40,
      dropPolicy: 'oldest',
    })
    await it.world.run(1_000)
    await publishOwn()
    await it.world.run(500)
    expect([guest.got, await report()]).toMatchObject([['own'], { messages: 39, dropped: 1 }])
    restricted.delete(id)
    await change()
    await it.world.run(1_000)
    expect(arrivals).toEqual(upTo(40).slice(1))
  })
})

test('keys keep their order when workers join while others are declining', { tags: 'long' }, async () => {
  const { join, arrivals } = await setUp(600, { orderKey: 'topic', window: 8 })
  restricted.add('second').add('third')
  for (const id of ['second', 'w1', 'third', 'w2']) {
    await it.world.run(30)
    await join(id)
  }
  expect(arrivals.length).toBeLessThan(600)
  await it.world.runUntil(() => arrivals.length >= 600, 100_000)
  expect(byKey(arrivals)).toEqual(byKey(upTo(600)))
})

test('declined jobs are offered again within five minutes, however many groups there are', {
  tags: 'long',
}, async () => {
  // The catalog's own rounds never reach the group, as when 50,000 others come before it.
  const list = vi.spyOn(CatalogCopy.prototype, 'list').mockReturnValue([])
  onTestFinished(() => list.mockRestore())
  const { id, arrivals } = await setUp(KEYS, {})
  await it.world.run(1_000)
  expect(arrivals).toEqual([])
  restricted.delete(id)
  await it.world.runUntil(() => arrivals.length >= KEYS, 301_000)
  expect(byKey(arrivals)).toEqual(upTo(KEYS))
})
