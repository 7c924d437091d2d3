import { expect, onTestFinished, test } from 'vitest'
import { startBroker } from '../../../support/broker.ts'
import { repeatIfAllowed } from '../../../support/repeat.ts'
import { until } from '../../../support/wait.ts'
import { ANY_FILTER, anyPublishes, indexOfTopic, publishAll, storedDeadLetters } from '../any-publish.ts'
import { startEndpoint } from './endpoint.ts'

const TOKEN = 'owner-9b1deb4d3b7d'

test.each([
  { seed: 1, path: '/in', headers: [] },
  { seed: 2, path: '/in/{topic[2]}?from={clientId}', headers: ['X-Topic: {topic}', 'X-Client: {clientId}'] },
])('every publish is delivered, a dead letter or a counted drop: $path', async ({ seed, path, headers }) => {
  const endpoint = await startEndpoint(({ body }) => [body.length > 2_000_000 ? 413 : 200])
  const broker = await startBroker({ set: [`api.token=${TOKEN}`] })
  onTestFinished(() => broker.stop())
  const call = (route: string, body?: object): Promise<Response> =>
    fetch(broker.api + route, {
      headers: { authorization: `Bearer ${TOKEN}`, 'content-type': 'application/json' },
      ...(body && { method: 'POST', body: JSON.stringify(body) }),
    })
  // The last messages may be bad, and no later one would end their pause.
  const definition = {
    type: 'http',
    deadLetterPause: false,
    url: endpoint.url + path,
    headers,
    out: [{ filter: ANY_FILTER }],
  }
  const create = () => call('/api/v1/tenants/default/connectors', { name: 'hook', definition })
  expect((await repeatIfAllowed(create)).status).toBe(200)
  let deadLetters: number[] = []

  const accepted = await publishAll({ ...broker, token: TOKEN }, anyPublishes(seed, 200))
  expect(accepted.length).toBeGreaterThan(160)
  await until(async () => {
    const lines = (await (await call('/metrics')).text()).matchAll(/^flockmq_messages_dropped_total\{.*\} (\d+)$/gm)
    deadLetters = await storedDeadLetters(call, 'hook')
    const dropped = [...lines].reduce((sum, [, count]) => sum + Number(count), 0)
    expect(endpoint.accepted.length + deadLetters.length + dropped).toBe(accepted.length)
  })

  const byIndex = new Map(accepted.map((publish) => [publish.index, publish]))
  for (const { topic, payload, encoding } of endpoint.accepted) {
    expect(Buffer.from(payload, encoding).equals(byIndex.get(indexOfTopic(topic))!.payload)).toBe(true)
  }
  const ended = [...endpoint.accepted.map(({ topic }) => indexOfTopic(topic)), ...deadLetters]
  expect(new Set(ended.filter((index) => byIndex.has(index))).size).toBe(ended.length)
  expect(endpoint.accepted.length).toBeGreaterThan(accepted.length * 0.7)
  expect(endpoint.requests.filter((request) => 'x-injected' in request.headers)).toEqual([])
  await until(async () => {
    const shown = await (await call('/api/v1/tenants/default/connectors/hook')).json()
    expect(shown).toMatchObject({ state: 'connected', backlog: { messages: 0 }, retries: 0 })
  })
})
