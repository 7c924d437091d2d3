/** The place of a SUBSCRIBE among a subscriber's live, queued and retained messages, on three nodes. */
import { beforeAll, describe, expect, test } from 'vitest'
import { slowedBy } from './budget.ts'
import { connected, numbers, PERSISTENT_SESSION, ScriptedClient } from './scripted-client.ts'
import { settle } from './settled-cluster.ts'
import { until } from './spread-cluster.ts'
import { BrokerWorld } from './world.ts'

let it: BrokerWorld
let publisher: ScriptedClient
let runs = 0

beforeAll(async () => {
  it = await settle(new BrokerWorld({ seed: 1, nodes: 3, costs: slowedBy(0) }))
  publisher = await connected(it, it.machines[0]!, { id: 'publisher' })
})

const all = (requests: Promise<unknown>[]) => it.world.resolve(Promise.all(requests))

describe.each([
  ['clean', {}],
  ['persistent', PERSISTENT_SESSION],
  ['persistent with a window of one', { clean: false, properties: { sessionExpiryInterval: 60, receiveMaximum: 1 } }],
])('a session that is %s', (_, fields) => {
  test.each([0, 1] as const)('gets the retained value before its own messages, at QoS %i', async (qos) => {
    const id = `own-${++runs}`
    await all([publisher.publish(id, 'stored', { retain: true })])
    const client = await connected(it, it.machines[1]!, { id, filters: [`${id}/other`], ...fields })
    await all([client.subscribe(id, qos), ...numbers(40).map((each) => client.publish(id, each))])
    await until(it, () => client.got.includes('39'))
    expect(client.got).toEqual(['stored', ...numbers(40)])
  })

  test('gets the messages that were acknowledged before its SUBSCRIBE first', async () => {
    const id = `earlier-${++runs}`
    await all([publisher.publish(`${id}/config`, 'stored', { retain: true })])
    const client = await connected(it, it.machines[1]!, { id, filters: [`${id}/+`], ...fields })
    await until(it, () => client.got.length === 1)
    await all(numbers(20).map((each) => publisher.publish(`${id}/config`, each)))
    await all([client.subscribe(`${id}/config`), client.publish(`${id}/config`, 'later')])
    await until(it, () => client.got.includes('later'))
    expect(client.got).toEqual(['stored', ...numbers(20), 'stored', 'later'])
  })
})

describe('with 2,000 retained topics', () => {
  const topics = numbers(2_000).map((each) => `many/${each}`)
  beforeAll(() => all(topics.map((topic) => publisher.publish(topic, topic, { retain: true }))).then(() => {}))

  test.each([
    ['clean', {}],
    ['persistent', PERSISTENT_SESSION],
  ])('a %s session gets every value before the live messages', async (id, fields) => {
    const client = await connected(it, it.machines[1]!, { id, ...fields })
    await all([client.subscribe('many/#')])
    await all(topics.slice(-50).map((topic) => publisher.publish(topic, 'live')))
    await until(it, () => client.got.filter((each) => each === 'live').length === 50)
    expect(client.got.slice(0, topics.length).toSorted()).toEqual(topics.toSorted())
    await all([client.unsubscribe('many/#')])
  })
})

test.each(['', '$share/workers/'])('a retained message at QoS 0 follows the jobs in flight of "%s"', async (prefix) => {
  const id = `worker-${++runs}`
  const before = await connected(it, it.machines[1]!, { id, filters: [`${prefix}${id}/jobs`], ...PERSISTENT_SESSION })
  before.leave('disconnect')
  await all([publisher.publish(`${id}/config`, 'config', { retain: true })])
  await all(numbers(300).map((each) => publisher.publish(`${id}/jobs`, each)))
  const worker = new ScriptedClient(it, it.machines[1]!)
  worker.acknowledges = false
  await all([worker.connect(id, PERSISTENT_SESSION)])
  await all([worker.subscribe(`${id}/config`, 0)])
  await until(it, () => worker.got.includes('config'))
  expect(worker.got.indexOf('config')).toBeLessThan(150)
})

test('a clean session that replaces its filter gets the messages that another node matched by the old one', async () => {
  const client = await connected(it, it.machines[1]!, { id: 'mover', filters: ['move/#'] })
  await all([
    client.subscribe('move/a'),
    client.unsubscribe('move/#'),
    ...numbers(10).map((each) => publisher.publish('move/a', each)),
  ])
  await until(it, () => client.got.includes('9'))
  expect(client.got).toEqual(numbers(10))
})
