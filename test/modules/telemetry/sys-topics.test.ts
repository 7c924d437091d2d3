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
