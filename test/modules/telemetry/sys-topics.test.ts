import { expect, test } from 'vitest'
import { type NodeStats, ZERO_STATS } from '../../../src/telemetry/node-stats.ts'
import { SysTopics } from '../../../src/telemetry/sys-topics.ts'

const told = (nodes: Record<string, Partial<NodeStats>>) =>
  new Map(Object.entries(nodes).map(([node, figures]) => [node, { ...ZERO_STATS, ...figures }]))

test('values are sums over the nodes, under the names that mosquitto uses', () => {
  const values = new SysTopics().update(
    told({
      a: { uptimeSeconds: 50, connections: 3, sessions: 5, attached: 2, messagesReceived: 10, retained: 4 },
      b: { uptimeSeconds: 70, connections: 1, messagesReceived: 5, queuedMessages: 6, dropped: 2 },
    }),
    '1.2.3',
    1_000,
  )
  expect(values).toMatchObject({
    version: 'flockmq version 1.2.3',
    uptime: '70 seconds',
    'clients/connected': '4',
    'clients/disconnected': '3',
    'clients/total': '7',
    'messages/received': '15',
    'publish/messages/dropped': '2',
    'store/messages/count': '10',
    'retained messages/count': '4',
    'load/messages/received/1min': '0.00',
  })
})

test('subscriptions of all kinds are added up, and the maximum of the heap stays', () => {
  const topics = new SysTopics()
  topics.update(told({ a: { heapBytes: 70 }, b: { heapBytes: 30 } }), '', 0)
  const a = { heapBytes: 40, transientSubscriptions: 2, sharedSubscriptions: 1, sockets: 9, connections: 3 }
  const b = { heapBytes: 20, persistentSubscriptions: 5, expiredSessions: 4, retained: 6 }
  expect(topics.update(told({ a, b }), '', 60_000)).toMatchObject({
    'subscriptions/count': '7',
    'shared_subscriptions/count': '1',
    'heap/current': '60',
    'heap/maximum': '100',
    'clients/expired': '4',
    'clients/active': '3',
    'messages/stored': '6',
    'connections/socket/count': '9',
    'load/sockets/1min': (9 * (1 - Math.exp(-1))).toFixed(2),
  })
})

test('loads are per-minute moving averages, and a node restart does not reduce them', () => {
  const topics = new SysTopics()
  const load = (values: Record<string, string>, span: number) => Number(values[`load/messages/received/${span}min`])
  let values = topics.update(told({ a: {}, b: { messagesReceived: 1_000_000 } }), '', 0)
  for (let period = 1; period <= 60; period++) {
    // Node a receives 10 per second. Node b restarted and has counted 600 since.
    const b = { messagesReceived: period < 60 ? 1_000_000 : 600 }
    values = topics.update(told({ a: { messagesReceived: period * 100 }, b }), '', period * 10_000)
    if (period === 6) {
      expect(load(values, 1)).toBeCloseTo(600 * (1 - Math.exp(-1)), 1)
      expect(load(values, 5)).toBeCloseTo(600 * (1 - Math.exp(-1 / 5)), 1)
    }
  }
  expect(load(values, 1)).toBeCloseTo(600 + 3_600 * (1 - Math.exp(-1 / 6)), 0)
  // The first sample of a node holds its whole history, and must not count as load.
  values = topics.update(told({ c: { messagesReceived: 1e9 } }), '', 610_000)
  expect(load(values, 1)).toBeLessThan(1_000)
})
