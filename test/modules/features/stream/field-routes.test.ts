/** Queries of fields over HTTP, against a real node. */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { parse } from 'csv-parse/sync'
import { connectAsync } from 'mqtt'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { parseEvent } from '../../../../src/api-client/client.ts'
import { type Broker, startBroker } from '../../../../src/index.ts'

const ADMIN = 'admin-7d20c9e41b5a83'
const READER = { token: 'read-41f7a09c3be652', role: 'read', tenant: 'acme' } as const
const directory = mkdtempSync(join(tmpdir(), 'flockmq-fields-'))
let broker: Broker

function send(method: string, path: string, body?: object, token: string = ADMIN): Promise<Response> {
  const headers = { authorization: `Bearer ${token}`, ...(body && { 'content-type': 'application/json' }) }
  return fetch(`${broker.addresses.api}/api/v1${path}`, { method, headers, body: body ? JSON.stringify(body) : null })
}

async function record(name: string, messages: readonly (readonly [string, string])[]): Promise<void> {
  await send('POST', '/tenants/acme/streams', { name, filters: [`${name}/#`], partitions: 3 })
  const url = `mqtt://127.0.0.1:${new URL(broker.url).port}`
  const client = await connectAsync(url, {
    username: 'acme/a',
    clientId: 'pub',
    protocolVersion: 5,
    reconnectPeriod: 0,
  })
  const options = { qos: 1, properties: { userProperties: { unit: 'C' } } } as const
  await Promise.all(messages.map(([topic, payload]) => client.publishAsync(`${name}/${topic}`, payload, options)))
  await client.endAsync()
}

const get = (path: string, token?: string) => send('GET', `/tenants/acme/streams/${path}`, undefined, token)

function eventsOf(text: string) {
  return text.split('\n\n').flatMap((block) => parseEvent<'GET /tenants/{tenant}/streams/{name}/fields'>(block))
}

async function query(search: string) {
  const events = eventsOf(await (await get(`s/fields?${search}`)).text())
  const rows = events.flatMap(({ event, data }) => (event === 'rows' ? data.rows : []))
  return { start: events[0], rows, end: events.at(-1) }
}

beforeAll(async () => {
  const api = { token: ADMIN, tokens: { reader: READER } }
  broker = await startBroker({ node: { data: directory }, log: { level: 'error' }, api })
  await record('s', [
    ['b', '{"temp":-4,"note":"=1+1"}'],
    ['a', '{"temp":20}'],
    ['a', '{"temp":22,"note":9007199254740993}'],
    ['a', '{"temp":"hot"}'],
    ['c', '7.5'],
  ])
})

afterAll(async () => {
  await broker.stop()
  rmSync(directory, { recursive: true })
})

test('intervals arrive between a start and an end event, ordered by topic', async () => {
  const { start, rows, end } = await query('fields=temp&every=366d&timeZone=Asia/Kolkata&from=2020-01-01')
  expect(start).toMatchObject({
    event: 'start',
    data: { from: '2020-01-01T00:00:00.000+05:30', fields: ['temp'], timeZone: 'Asia/Kolkata' },
  })
  const time = expect.stringMatching(/T00:00:00\.000\+05:30$/)
  expect(rows).toMatchObject([
    { time, topic: 's/a', messages: 3, fields: [{ count: 2, min: 20, mean: 21, max: 22, last: 22, invalid: 1 }] },
    { time, topic: 's/b', messages: 1, fields: [{ count: 1, mean: -4 }] },
    { time, topic: 's/c', messages: 1, fields: [{ count: 0, mean: null, missing: 1 }] },
  ])
  const fields = [{ name: 'temp', missing: 1, invalid: 1, truncated: 0 }]
  expect(end).toEqual({ event: 'end', data: { messages: 5, rows: 3, passes: 1, fields } })
})

test('an interval without fields reads bare numbers, and topics narrow the filter', async () => {
  const { rows } = await query('every=366d&filter=s/%2B&topic=s/c&topic=s/c&topic=s/b&topic=other')
  expect(rows).toMatchObject([
    { topic: 's/b', fields: [{ invalid: 1 }] },
    { topic: 's/c', fields: [{ last: 7.5 }] },
  ])
})

test('without an interval, each message is a row, in either order and up to a limit', async () => {
  const { rows } = await query('fields=temp,note,topic[1],clientId,userProperty[unit]&topic=s/a&order=newest&limit=2')
  expect(rows).toMatchObject([
    { values: ['hot', null, 'a', 'pub', 'C'] },
    { values: [22, '9007199254740993', 'a', 'pub', 'C'] },
  ])
})

test('the download is CSV in which formulas are text', async () => {
  const response = await get('s/fields.csv?fields=temp,note,=x&filter=s/b&timeZone=+01:00')
  expect(response.headers.get('content-type')).toBe('text/csv; charset=utf-8')
  expect(response.headers.get('content-disposition')).toBe('attachment; filename="s.csv"')
  expect(parse(await response.text())).toEqual([
    ['time', 'topic', 'temp', 'note', "'=x", 'time_iso'],
    [expect.stringMatching(/^[\d-]{10} [\d:]{8}$/), 's/b', '-4', "'=1+1", '', expect.stringMatching(/\+01:00$/)],
  ])
  expect(await (await get('s/fields.csv?every=1h&filter=none')).text()).toBe(
    'time,topic,messages,payload_count,payload_min,payload_mean,payload_max,payload_last,payload_missing,payload_invalid,time_iso\n',
  )
})

test('the other routes read and write times in the zone too', async () => {
  const inAnHour = new Date(Date.now() + 3_600_000).toISOString().slice(0, 19)
  expect(await (await get(`s/count?from=${inAnHour}`)).json()).toMatchObject({ messages: 0 })
  expect(await (await get(`s/count?from=${inAnHour}&timeZone=Asia/Tokyo`)).json()).toMatchObject({ messages: 5 })
  expect(await (await get('s/messages?limit=1&timeZone=Asia/Tokyo')).json()).toMatchObject({
    messages: [{ time: expect.stringMatching(/\+09:00$/) }],
  })
})

test.each([
  ['', 'Give "fields"'],
  ['fields=a..b', 'Invalid field "a..b"'],
  ['every=1M', 'write 1mo for a month'],
  ['fields=a&steps=true', 'give an interval'],
  ['every=1h&timeZone=Mars/Base', 'Invalid time zone "Mars/Base"'],
  ['every=1h&limit=5', 'do not apply to intervals'],
  ['every=1h&topic=a/%23', 'Invalid topic "a/#"'],
  [`every=1h${Array.from({ length: 33 }, (_, i) => `&topic=t${i}`).join('')}`, 'at most 32'],
  ['every=1h&from=-1h&to=-2h', 'is after the "to" time'],
])('bad input is a 400 on both routes: %#', async (search, detail) => {
  for (const route of ['fields', 'fields.csv']) {
    const problem = await (await get(`s/${route}?${search}`)).json()
    expect(problem).toMatchObject({ status: 400, detail: expect.stringContaining(detail) })
  }
})

test.each(['fields', 'fields.csv'])('%s needs a stream, and the role that may read payloads', async (route) => {
  expect((await get(`absent/${route}?every=1h`)).status).toBe(404)
  expect((await get(`s/${route}?every=1h`, READER.token)).status).toBe(403)
})
