import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { expect, onTestFinished, test, vi } from 'vitest'
import { EventBus, ReservedTopics } from '../../../src/events/index.ts'
import { checkSink } from '../../../src/events/sinks/filter.ts'
import { makeSinks, type Sink } from '../../../src/events/sinks/index.ts'
import { SINK_OPTIONS, type SinkOptions } from '../../../src/events/sinks/options.ts'
import type { TopicSink } from '../../../src/events/sinks/topic.ts'
import type { BrokerAccess } from '../../../src/plugin/index.ts'
import { until } from '../../support/wait.ts'
import { ManualClock, metricsOf, recordingLogger, tenant } from '../plugin/helpers.ts'

const defaults = Object.entries(SINK_OPTIONS).map(([name, option]) => [name, option.default])
const optionsOf = (given: Partial<SinkOptions>) => ({ ...(Object.fromEntries(defaults) as SinkOptions), ...given })

/** A bus with one sink. */
function setup(given: Partial<SinkOptions>, clock = new ManualClock()) {
  const logger = recordingLogger()
  const events = new EventBus({ clock, logger })
  const [sink] = makeSinks({ mine: optionsOf(given) }, clock, logger) as [Sink]
  events.add(sink)
  const connected = (clientId: string, name = 't') => events.report('client.connected', tenant(name), clientId, 0, {})
  const count = (result: 'taken' | 'lost') =>
    metricsOf(sink)[`flockmq_event_sink_events_total{sink=mine,result=${result}}`]
  return { events, sink, logger, clock, connected, count }
}

/** Starts a webhook that responds with `status`, which a test may change. With 0, it drops the connection. */
async function webhook() {
  const hook = { status: 200, answer: '', headers: {}, rejects: [] as string[], calls: [] as string[], url: '' }
  const server = createServer(async (request, response) => {
    const chunks: Buffer[] = []
    for await (const chunk of request) chunks.push(chunk as Buffer)
    const { batch, events } = JSON.parse(Buffer.concat(chunks).toString()) as {
      batch: string
      events: { clientId: string }[]
    }
    hook.calls.push(`${batch.split('-')[1]}: ${events.map(({ clientId }) => clientId).join(' ')}`)
    if (hook.status === 0) request.socket.destroy()
    else if (events.some(({ clientId }) => hook.rejects.includes(clientId))) response.writeHead(422).end()
    else response.writeHead(hook.status, hook.headers).end(hook.answer)
  })
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  onTestFinished(() => {
    server.closeAllConnections()
    server.close()
  })
  hook.url = `http://127.0.0.1:${(server.address() as AddressInfo).port}/events`
  return hook
}

function advanceUntil(clock: ManualClock, check: () => void): Promise<unknown> {
  return until(() => {
    clock.advance(2_000)
    check()
  })
}

test('a webhook gets events in ordered batches, and each batch is retried until it is accepted', async () => {
  const hook = await webhook()
  const { sink, clock, connected, count, logger } = setup({
    type: 'webhook',
    url: hook.url,
    batchMax: 2,
    waitingMax: 3,
  })
  connected('a')
  expect(hook.calls).toEqual([])
  clock.advance(1_000) // a lone event is sent after delayMs
  await until(() => expect(count('taken')).toBe(1))
  hook.status = 503
  for (const client of ['b', 'c']) connected(client)
  await until(() => expect(logger.lines).toMatchObject([{ message: 'Cannot send events to webhook: retrying' }]))
  for (const client of ['d', 'e', 'f', 'g']) connected(client)
  expect([count('lost'), metricsOf(sink)['flockmq_event_sink_waiting{sink=mine}']]).toEqual([1, 5])
  clock.advance(499)
  expect(hook.calls).toHaveLength(2)
  hook.status = 200
  clock.advance(1)
  await until(() => expect(count('taken')).toBe(5))
  expect(hook.calls).toEqual(['0: a', '1: b c', '1: b c', '2: d e'])
  await (sink as { stop?(): Promise<void> }).stop?.()
  expect([hook.calls.at(-1), count('taken')]).toEqual(['3: f', 6])
  connected('h')
  expect([count('lost'), clock.pending]).toEqual([2, 0])
})

test.each([429, 503, 302])('after status %i the batch is sent again when Retry-After has passed', async (status) => {
  const hook = Object.assign(await webhook(), { status, headers: { 'retry-after': '120', location: '/login' } })
  const { clock, connected, count, logger } = setup({ type: 'webhook', url: hook.url, batchMax: 1 })
  connected('a')
  await until(() => expect([logger.lines.length, clock.pending]).toEqual([1, 1]))
  hook.status = 200
  const after = vi.spyOn(clock, 'after')
  clock.advance(119_999)
  expect([after.mock.calls, count('taken'), count('lost')]).toEqual([[], 0, 0])
  clock.advance(1)
  await until(() => expect(count('taken')).toBe(1))
  expect(hook.calls).toEqual(['0: a', '0: a'])
})

test('events that left in a full batch do not shorten the delay of a later one', async () => {
  const hook = await webhook()
  const { clock, connected, count } = setup({ type: 'webhook', url: hook.url, batchMax: 2 })
  for (const client of ['a', 'b', 'c', 'd']) connected(client)
  await until(() => expect(count('taken')).toBe(4))
  expect(clock.pending).toBe(0)
})

test('an accepted batch is not sent again, however large the response is', async () => {
  const hook = await webhook()
  hook.answer = 'x'.repeat(1_000_000)
  const { clock, connected, count } = setup({ type: 'webhook', url: hook.url, batchMax: 1 })
  connected('a')
  await until(() => expect(count('taken')).toBe(1))
  hook.status = 503
  connected('b')
  await until(() => expect(hook.calls).toHaveLength(2))
  hook.status = 200
  await until(() => {
    clock.advance(500)
    expect(count('taken')).toBe(2)
  })
  expect(hook.calls).toEqual(['0: a', '1: b', '1: b'])
})

test.each([400, 401, 403, 404, 405, 410, 413, 422])('no event is lost while a webhook returns %i', async (status) => {
  const hook = await webhook()
  hook.status = status
  const { clock, connected, count } = setup({ type: 'webhook', url: hook.url, batchMax: 4 })
  for (const client of 'abcdef') connected(client)
  await advanceUntil(clock, () => expect(hook.calls.length).toBeGreaterThan(5))
  hook.status = 200
  await advanceUntil(clock, () => expect(count('taken')).toBe(6))
  expect(count('lost')).toBe(0)
})

test('only an event that a webhook rejects while it accepts others is dropped', async () => {
  const hook = await webhook()
  hook.rejects = ['b', 'c']
  const { clock, connected, count, logger } = setup({ type: 'webhook', url: hook.url, batchMax: 6 })
  for (const client of 'abcdef') connected(client)
  await advanceUntil(clock, () => expect([count('taken'), count('lost')]).toEqual([4, 2]))
  expect(logger.lines.at(-1)?.message).toBe('Webhook rejects one event but accepts others: dropping it')
})

test('a run of rejected events costs few requests and no retry delay', async () => {
  const hook = await webhook()
  hook.rejects = [...'abcdefghijyz']
  const { connected, count } = setup({ type: 'webhook', url: hook.url, batchMax: 14 })
  for (const client of 'abcdefghijklyz') connected(client)
  await until(() => expect([count('taken'), count('lost')]).toEqual([2, 10]))
  expect(hook.calls.length).toBeLessThan(30)
})

test('events that a webhook has not accepted at shutdown are counted as lost', async () => {
  const hook = await webhook()
  hook.status = 0
  const { sink, connected, count } = setup({ type: 'webhook', url: hook.url, batchMax: 1 })
  connected('a')
  await (sink as { stop?(): Promise<void> }).stop?.()
  expect([count('taken'), count('lost')]).toEqual([0, 1])
})

/** Records what a topic sink publishes, as `tenant topic client`. */
function published(sink: Sink, outcome: () => Promise<number> = async () => 1): string[] {
  const messages: string[] = []
  const broker: Pick<BrokerAccess, 'publish'> = {
    publish(name, topic, payload) {
      const { clientId } = JSON.parse(Buffer.from(payload).toString()) as { clientId: string }
      messages.push(`${name} ${topic} ${clientId}`)
      return outcome()
    },
  }
  ;(sink as TopicSink).serve(broker as BrokerAccess)
  return messages
}

test('a topic sink publishes each event in its own tenant, with a rate limit', async () => {
  const { sink, clock, connected, count } = setup({ type: 'topic', perSecondMax: 2 })
  connected('early')
  const messages = published(sink)
  connected('nobody', '')
  for (const client of ['a', 'b', 'c']) connected(client)
  clock.advance(500)
  connected('d')
  expect(messages).toEqual(['a', 'd'].map((client) => `t $events/client/connected ${client}`))
  await until(() => expect([count('taken'), count('lost')]).toEqual([2, 3]))
})

test('a topic sink encodes the control characters of its configured topic', () => {
  const { sink, connected } = setup({ type: 'topic', topic: 'flock\n' })
  const messages = published(sink)
  connected('a')
  expect(messages).toEqual(['t flock%0A/client/connected a'])
})

test('a topic sink with a tenant publishes all events there', () => {
  const { sink, connected } = setup({ type: 'topic', tenant: 'ops', topic: 'flock' })
  const messages = published(sink)
  connected('a', '')
  expect(messages).toEqual(['ops flock/client/connected a'])
})

test('reserves $SYS, $events, and the topics of a sink in the tenants that it publishes to', () => {
  const sinkOf = (options: Partial<SinkOptions>) => setup({ type: 'topic', ...options }).sink as TopicSink
  const [toOps, ofEach] = [sinkOf({ topic: 'flock', tenant: 'ops' }), sinkOf({ topic: 'own/events', tenants: ['a*'] })]
  const reserved = new ReservedTopics([toOps, ofEach])
  const fits = (topic: string) => ['ops', 'acme'].filter((name) => reserved.has(tenant(name), topic))
  for (const topic of ['$SYS', '$SYS/broker/uptime', '$SYS/broker/connection/b/state/x', '$events', '$events/x/y']) {
    expect(fits(topic)).toEqual(['ops', 'acme'])
  }
  for (const topic of ['$SYS/broker/connection/bridge/state', '$SYSTEM', '$eventsx/a', 'SYS/a', 'a', 'flocks']) {
    expect(fits(topic)).toEqual([])
  }
  expect([fits('flock/client/connected'), fits('own/events/x'), fits('own')]).toEqual([['ops'], ['acme'], []])
})

test('a topic sink skips the events that its own messages cause', () => {
  const { events, sink, count } = setup({ type: 'topic', types: ['*'] })
  const sent = (topic: string) => events.report('deliver.sent', tenant('t'), 's', 0, { topic, qos: 0 })
  const messages = published(sink, async () => {
    sent('inside')
    throw new Error('no')
  })
  sent('$events/deliver/sent')
  events.drop('slow-consumer', tenant('t'), 's', '$events/deliver/sent', 0)
  events.drop('slow-consumer', tenant('t'), 's', '', 0)
  expect(messages).toEqual([])
  sent('a')
  expect(messages).toEqual(['t $events/deliver/sent s'])
  return until(() => expect([count('taken'), count('lost')]).toEqual([0, 1]))
})

test('a log sink writes all events that match its type, tenant and client patterns', () => {
  const types = ['client.*', 'message.dropped']
  const { events, logger, count } = setup({ type: 'log', types, tenants: ['acme-*'], clients: ['s-1', 'p*'] })
  for (const client of ['s-1', 's-2', 'pump']) events.report('client.pinged', tenant('acme-1'), client, 0, {})
  events.report('client.pinged', tenant('other'), 'pump', 0, {})
  events.report('session.started', tenant('acme-1'), 'pump', 0, {})
  events.drop('expired', tenant('acme-1'), 'pump', 'a', 1)
  const told = logger.lines.map(({ fields }) => `${fields.event} ${fields.clientId}`)
  expect(told).toEqual(['client.pinged s-1', 'client.pinged pump', 'message.dropped pump'])
  expect(count('taken')).toBe(3)
})

test.each([
  [{}, ['url: is required with type webhook']],
  [{ type: 'log', types: ['client.*', '*'] }, []],
  [
    { type: 'log', types: ['client.conected'] },
    ['types: no event type matches "client.conected"; see docs/reference/events.md for the list'],
  ],
  [{ type: 'log', types: [] }, ["types: is empty; use '*' for all events"]],
  [{ type: 'topic', tenant: 'a/b' }, ['tenant: "a/b" is not a valid tenant name']],
] as [Partial<SinkOptions>, string[]][])('%j', (given, problems) => {
  expect(checkSink(optionsOf(given))).toEqual(problems)
})
