/** Checks a running node's session responses against its OpenAPI document. */
import { Ajv2020 } from 'ajv/dist/2020.js'
import { connectAsync } from 'mqtt'
import { expect, onTestFinished, test } from 'vitest'
import type { Schema } from '../../../src/api/index.ts'
import { closed } from '../../../src/api/validation.ts'
import { startBroker } from '../../support/broker.ts'

type Described = { responses: { 200: { content: { 'application/json': { schema: Schema } } } } }

test('session responses have exactly the documented fields', async () => {
  const broker = await startBroker()
  onTestFinished(() => broker.stop())
  const connect = (clientId: string, clean: boolean) => connectAsync({ port: broker.port, clientId, clean })
  const [live, away] = [await connect('live', true), await connect('away', false)]
  for (const client of [live, away]) await client.subscribeAsync(['a/#', '$share/g/a/+'], { qos: 1 })
  await away.endAsync()
  const document = await (await fetch(`${broker.api}/api/docs/openapi.json`)).json()
  const { paths } = document as { paths: Record<string, Record<string, Described>> }
  const ajv = new Ajv2020({ strictTypes: false })

  const check = async (method: string, place: string, { query = '', body }: { query?: string; body?: object } = {}) => {
    const path = `/api/v1/tenants${place === '' ? '' : `/{tenant}${place}`}`
    const url = broker.api + path.replace('{tenant}', 'default').replace('{client}', 'live') + query
    const json = body && { headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) }
    const answer = await (await fetch(url, { method, ...json })).json()
    const { schema } = paths[path]![method.toLowerCase()]!.responses[200].content['application/json']
    expect(schema.properties, path).toBeDefined()
    expect(ajv.validate(closed(schema), answer) || ajv.errors, path).toBe(true)
    return answer
  }
  await check('GET', '')
  expect(await check('GET', '/sessions')).toMatchObject({ sessions: [{ client: 'away' }, { client: 'live' }] })
  const { receivers } = (await check('GET', '/explain', { query: '?topic=a/b' })) as { receivers: { kind: string }[] }
  expect(receivers.map(({ kind }) => kind).sort()).toEqual(['clients', 'group', 'session'])
  await check('GET', '/sessions/{client}')
  await check('POST', '/sessions/{client}/subscriptions', { body: { filter: 'b' } })
  await check('GET', '/sessions/{client}/subscriptions')
  await check('DELETE', '/sessions/{client}/subscriptions', { query: '?filter=b' })
  await check('POST', '/sessions/expire', { body: { idleSeconds: 60 } })
  await check('DELETE', '/sessions/{client}')
  await live.endAsync(true)
})
