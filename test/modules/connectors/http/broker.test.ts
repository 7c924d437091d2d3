import { connectAsync } from 'mqtt'
import { expect, onTestFinished, test } from 'vitest'
import { type ReceivedMessage, startBroker } from '../../../../src/index.ts'
import { until } from '../../../support/wait.ts'
import { startEndpoint } from './endpoint.ts'

test('a broker posts messages and client events after an outage, and sets a rejected message aside', async () => {
  let isDown = true
  const { url, requests, accepted } = await startEndpoint(({ messages }) => {
    if (isDown) return [503]
    return [messages.some(({ payload }) => payload === 'bad') ? 422 : 200]
  })
  const hook = {
    type: 'http',
    url,
    out: [{ filter: 'alarms/#' }, { filter: '$dead-letter/#' }],
    events: { types: ['client.connected'] },
    retry: { delayMsMin: 10, delayMsMax: 50 },
  } as const
  const broker = await startBroker({ connectors: { hook } })
  onTestFinished(() => broker.stop())
  const deadLetters: ReceivedMessage[] = []
  await broker.subscribe('$dead-letter/hook', (message) => deadLetters.push(message))
  const client = await connectAsync(broker.url, { clientId: 'pump-7', protocolVersion: 5 })
  onTestFinished(() => client.endAsync(true))
  for (const payload of ['1', 'bad', '2']) await client.publishAsync('alarms/a', payload, { qos: 1 })
  await client.publishAsync('other', 'unmatched', { qos: 1 })
  await until(() => expect(requests.length).toBeGreaterThan(1))

  isDown = false
  await until(() => expect(deadLetters).toHaveLength(1))
  await client.publishAsync('alarms/a', '3', { qos: 1 })
  await until(() => expect(accepted).toHaveLength(4))
  const messages = accepted.filter(({ type }) => type === 'message')
  expect(messages).toMatchObject(['1', '2', '3'].map((payload) => ({ topic: 'alarms/a', clientId: 'pump-7', payload })))
  expect(accepted).toContainEqual(expect.objectContaining({ type: 'client.connected', clientId: 'pump-7' }))
  expect(deadLetters).toMatchObject([
    { payload: Buffer.from('bad'), userProperties: { 'dead-letter-topic': 'alarms/a' } },
  ])
  expect(requests.flatMap(({ messages }) => messages).filter(({ topic }) => topic === '$dead-letter/hook')).toEqual([])
})

test.each(['publish', 'set'])(
  'a rule that returns dead letters to their topic with %s causes no loop',
  async (action) => {
    const { url } = await startEndpoint(() => [422])
    const hook = { type: 'http', url, out: [{ filter: 'alarms' }], deadLetterPause: false } as const
    const rules = [{ name: 'again', filter: '$dead-letter/#', [action]: { topic: 'alarms' } }]
    const broker = await startBroker({ connectors: { a: hook, b: hook }, rules })
    onTestFinished(() => broker.stop())
    const seen: string[] = []
    await broker.subscribe('alarms', () => seen.push('alarm'))
    await broker.publish('alarms', 'bad', { qos: 1 })
    // Each connector rejects the original, and then the other's notification.
    const api = `http://127.0.0.1:${new URL(broker.addresses.api!).port}/api/v1`
    const settled = { storedDeadLetters: 2, backlog: { messages: 0 } }
    await until(async () =>
      expect(await (await fetch(`${api}/connectors`)).json()).toMatchObject({ connectors: [settled, settled] }),
    )
    expect(seen).toEqual(['alarm', 'alarm', 'alarm'])
  },
)
