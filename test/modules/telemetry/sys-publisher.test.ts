import { expect, test } from 'vitest'
import { silentLogger } from '../../../src/base/logging.ts'
import { HybridClock } from '../../../src/base/time/hlc.ts'
import type { Member } from '../../../src/cluster/member-list.ts'
import type { Message } from '../../../src/domain/message.ts'
import { ZERO_STATS } from '../../../src/telemetry/node-stats.ts'
import { SysPublisher } from '../../../src/telemetry/sys-publisher.ts'
import { World } from '../../simulation/simulator/world.ts'
import { collectRejections } from '../../support/rejections.ts'
import { until } from '../../support/wait.ts'

/** Nodes `a`, `b`, ... that respond to each other immediately. Those in `enabled` have `$SYS` enabled. */
function clusterOf(names: string, enabled: string) {
  const world = new World({ seed: 1 })
  const dead = new Set<string>()
  const slow = new Set<string>()
  const fault = { error: null as Error | null }
  const published: { by: string; tenant: string; message: Message }[] = []
  for (const id of names) {
    const statistics = async (node: string) => {
      if (dead.has(node)) throw new Error('It is gone')
      return { ...ZERO_STATS, connections: 1, publishes: enabled.includes(node) && !slow.has(node) }
    }
    const members = () => {
      if (fault.error !== null) throw fault.error
      return [...names].map(
        (name) => ({ id: name, name: `node/${name}`, state: 'alive', self: name === id }) as unknown as Member,
      )
    }
    const publisher = new SysPublisher({
      options: { enabled: enabled.includes(id), periodSeconds: 10, tenant: 'ops' },
      version: '1',
      members,
      nodes: { statistics },
      clock: world.clock,
      hlc: new HybridClock(),
      log: silentLogger,
      router: {
        publish: async (_origin, tenant, message) => {
          if (!dead.has(id)) published.push({ by: id, tenant, message })
          return 0
        },
      },
    })
    publisher.start()
  }
  /** Runs the next period and returns which nodes published the topic, with the tenant and value. */
  const next = async (topic: string) => {
    published.length = 0
    await world.run(10_000)
    const found = published.filter(({ message }) => message.topic === `$SYS/broker/${topic}`)
    return found.map(({ by, tenant, message }) => `${by} ${tenant} ${Buffer.from(message.payload)}`)
  }
  return { next, dead, slow, fault, published }
}

test('only the enabled node with the lowest id publishes', async () => {
  const cluster = clusterOf('abcd', 'bd')
  expect(await cluster.next('clients/connected')).toEqual(['b ops 4'])
  expect(await cluster.next('nodes/count')).toEqual(['b ops 4'])
  expect(await cluster.next('nodes/node_c/clients/connected')).toEqual(['b ops 1'])
  expect(cluster.published.every(({ message }) => message.retain && message.expirySeconds === 30)).toBe(true)
  cluster.slow.add('b')
  expect(await cluster.next('clients/connected')).toEqual(['d ops 4'])
  cluster.slow.clear()
  cluster.dead.add('b')
  expect(await cluster.next('clients/connected')).toEqual(['d ops 3'])
  expect(await cluster.next('nodes/node_b/clients/connected')).toEqual([])
  cluster.dead.delete('b')
  expect(await cluster.next('clients/connected')).toEqual(['b ops 4'])
})

test('no node publishes by default', async () => {
  const cluster = clusterOf('abc', '')
  expect(await cluster.next('clients/connected')).toEqual([])
  expect(cluster.published).toEqual([])
})

test('publishing continues after an unexpected error', async () => {
  const rejections = collectRejections()
  const cluster = clusterOf('a', 'a')
  cluster.fault.error = new Error('Planted')
  expect(await cluster.next('clients/connected')).toEqual([])
  await until(() => expect(rejections).toEqual([cluster.fault.error]))
  cluster.fault.error = null
  expect(await cluster.next('clients/connected')).toEqual(['a ops 1'])
})
