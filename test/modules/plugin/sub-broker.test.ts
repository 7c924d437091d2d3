import { expect, test } from 'vitest'
import { EventBus } from '../../../src/events/index.ts'
import {
  type BrokerAccess,
  type Delivery,
  type Receivers,
  SubBrokerDispatcher,
  type SubBrokerPlugin,
} from '../../../src/plugin/index.ts'
import { until } from '../../support/wait.ts'
import { messageOf } from '../mqtt/session/values.ts'
import { ManualClock, metricsOf, recordingLogger, tenant } from './helpers.ts'

type Routed = Parameters<BrokerAccess['route']>[0]

function setup(plugin: Partial<SubBrokerPlugin>) {
  const clock = new ManualClock()
  const logger = recordingLogger()
  const events = new EventBus({ clock, logger })
  const dropped: string[] = []
  const types = ['message.dropped', 'deliver.failed']
  events.add({ name: 't', types, report: ({ type, detail }) => dropped.push(`${type} ${detail.reason}`) })
  const full = { name: 'store', acknowledges: true, start() {}, deliver: accept, ...plugin }
  const gate = new SubBrokerDispatcher(full, { clock, logger, events })
  const routed: Routed[] = []
  gate.serve({ publish: async () => 0, route: async (route) => void routed.push(route) })
  const told: string[] = []
  const give = (receiver: string, waits = true, payload = '') => {
    const delivery = { tenant: tenant('t'), filter: 'a/#', receiver, incarnation: 7, message: messageOf({ payload }) }
    gate.deliver(delivery, waits ? (error) => told.push(`${receiver} ${error?.message ?? 'ok'}`) : null)
  }
  return { gate, clock, logger, dropped, routed, told, give }
}

const accept: SubBrokerPlugin['deliver'] = (deliveries) => deliveries.map(() => 'ok')
const turn = () => new Promise((resolve) => setImmediate(resolve))

test('batches messages that arrive together, and sends those that arrive during a call in the next one', async () => {
  const calls: string[] = []
  let answer = () => {}
  const deliver = (deliveries: readonly Delivery[]) => {
    calls.push(deliveries.map(({ receiver }) => receiver).join(' '))
    return new Promise<'ok'[]>((resolve) => {
      answer = () => resolve(deliveries.map(() => 'ok'))
    })
  }
  const { gate, give, told } = setup({ deliver })
  give('a')
  give('b')
  expect(calls).toEqual([])
  await turn()
  give('c')
  expect([calls, told]).toEqual([['a b'], []])
  answer()
  await until(() => expect(calls).toEqual(['a b', 'c']))
  expect(told).toEqual(['a ok', 'b ok'])
  const stopped = gate.stop()
  answer()
  await stopped
  expect(told).toEqual(['a ok', 'b ok', 'c ok'])
  expect(metricsOf(gate)['flockmq_sub_broker_messages_total{plugin=store,result=taken}']).toBe(3)
})

test('applies each result to its own message, and removes the route of a receiver that no longer exists', async () => {
  const { give, told, dropped, routed } = setup({ deliver: () => ['ok', 'no-receiver', 'overloaded', 'failed'] })
  for (const receiver of ['a', 'b', 'c', 'd']) give(receiver)
  const failed = (receiver: string, why: string) =>
    `${receiver} Cannot deliver a message to receiver "${receiver}" of sub-broker "store": ${why}`
  await until(() => expect(told).toEqual(['a ok', 'b ok', failed('c', 'overloaded'), failed('d', 'failed')]))
  // Nothing counts as dropped, because the publisher gets the error and resends.
  expect(dropped).toEqual([])
  const route = { tenant: 't', filter: 'a/#', broker: 'store', receiver: 'b', incarnation: 7 }
  expect(routed).toEqual([{ op: 'remove', ...route }])
})

test.each([
  ['throws', () => Promise.reject(new Error('bug'))],
  ['omits a result', () => []],
  ['returns an invalid result', () => ['taken' as 'ok']],
] as [string, SubBrokerPlugin['deliver']][])('a plugin that %s fails the whole batch', async (_, deliver) => {
  const { give, told } = setup({ deliver })
  give('a')
  await until(() => expect(told).toEqual(['a Cannot deliver a message to receiver "a" of sub-broker "store": failed']))
})

test('a call that times out fails', async () => {
  const { give, told, clock } = setup({ deliver: () => new Promise(() => {}) })
  give('a')
  await turn()
  clock.advance(5_000)
  await until(() => expect(told).toHaveLength(1))
})

test.each([
  ['does not acknowledge', true, false],
  ['acknowledges, to a publisher that does not wait', false, true],
])('a plugin that %s blocks no publisher, and its failures are counted as drops', async (_, waits, acknowledges) => {
  const { give, told, dropped } = setup({ acknowledges, deliver: () => ['failed'] })
  give('a', waits)
  expect(told).toEqual(waits ? ['a ok'] : [])
  await until(() => expect(dropped).toEqual(['message.dropped unavailable', 'deliver.failed unavailable']))
})

test('limits the bytes queued for a busy plugin', async () => {
  const { give, told } = setup({ deliver: () => new Promise(() => {}) })
  await turn()
  for (let i = 0; i < 66; i++) give(String(i), true, 'x'.repeat(1 << 20))
  expect(told).toEqual(['65 Cannot deliver a message to receiver "65" of sub-broker "store": overloaded'])
})

test('starts the plugin once the broker runs, retries until it succeeds, and lets it add and remove routes', async () => {
  let starts = 0
  const { routed, logger, clock, gate } = setup({
    start: async (receivers: Receivers) => {
      if (++starts < 3) throw new Error('no database')
      await receivers.add('t', 'a/#', 'r')
      await receivers.remove('t', 'b', 'r')
    },
  })
  await until(() => expect(logger.lines).toHaveLength(1))
  clock.advance(1_000)
  await until(() => expect(logger.lines).toHaveLength(2))
  clock.advance(1_999)
  expect(starts).toBe(2)
  clock.advance(1)
  await until(() => expect(routed).toHaveLength(2))
  await gate.stop()
  expect(clock.pending).toBe(0)
  expect(routed).toEqual([
    { op: 'add', tenant: 't', filter: 'a/#', broker: 'store', receiver: 'r' },
    { op: 'remove', tenant: 't', filter: 'b', broker: 'store', receiver: 'r' },
  ])
})
