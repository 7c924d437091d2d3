import { afterEach, expect, test, vi } from 'vitest'
import type { Api, ApiRoute, EventSink } from '../../../src/api/index.ts'
import { BrokerError } from '../../../src/base/errors.ts'
import { until } from '../../support/wait.ts'
import { ManualClock } from '../plugin/helpers.ts'
import { openTestApi } from './helpers.ts'

type StreamRoute = Extract<ApiRoute, { stream: unknown }>

let api: Api
let clock: ManualClock
const ended = vi.fn()

afterEach(async () => {
  await api.stop()
  ended.mockReset()
})

async function start(stream: StreamRoute['stream']): Promise<void> {
  clock = new ManualClock()
  const route = { method: 'GET', role: 'read', tag: 'news', summary: 'News.', stream } as const
  const paths = ['/news', '/tenants/:tenant/news']
  api = await openTestApi({ clock, routes: paths.map((path): ApiRoute => ({ ...route, path })) })
}

async function open(path = '/news') {
  const leave = new AbortController()
  const response = await fetch(`${api.address}/api/v1${path}`, { signal: leave.signal })
  const reader = response.body!.pipeThrough(new TextDecoderStream()).getReader()
  const next = async () => (await reader.read()).value
  return { response, next, leave: () => leave.abort() }
}

async function figure(name: string): Promise<number> {
  const text = await (await fetch(`${api.address}/metrics`)).text()
  return Number(new RegExp(`^${name} (\\d+)`, 'm').exec(text)?.[1])
}

test('events and heartbeats reach the client, and the route is notified when it disconnects', async () => {
  let sink: EventSink
  await start((_request, given) => {
    sink = given
    return ended
  })
  const { response, next, leave } = await open()
  expect(response.headers.get('content-type')).toBe('text/event-stream')
  expect(sink!.send('message', { text: 'a\nb' })).toBe(true)
  expect(await next()).toBe('event: message\ndata: {"text":"a\\nb"}\n\n')
  clock.advance(15_000)
  expect(await next()).toBe(':\n\n')
  expect(await figure('flockmq_api_streams')).toBe(1)
  expect(ended).not.toHaveBeenCalled()
  leave()
  await until(() => expect(ended).toHaveBeenCalledTimes(1))
  expect(sink!.send('message', {})).toBe(false)
  expect(await figure('flockmq_api_streams')).toBe(0)
  expect(clock.pending).toBe(0)
})

test('events for a slow client are dropped, counted and reported', async () => {
  let sink: EventSink
  await start((_request, given) => {
    sink = given
    return ended
  })
  const { next } = await open()
  const text = 'x'.repeat(100_000)
  let sent = 0
  while (sink!.send('message', { text })) sent++
  expect(sent).toBeLessThan(200)
  for (let i = 0; i < 4; i++) expect(sink!.send('message', { text })).toBe(false)
  expect(await figure('flockmq_api_stream_events_dropped_total')).toBe(5)
  let seen = ''
  while (!seen.includes('event: last')) {
    sink!.send('last', {})
    seen = seen.slice(-200) + (await next())
  }
  expect(seen).toContain('event: dropped\ndata: {"count":')
})

test('a client that reads nothing for a minute is disconnected', async () => {
  let sink: EventSink
  await start((_request, given) => {
    sink = given
    return ended
  })
  await open()
  const text = 'x'.repeat(1_000_000)
  // Send until the kernel's buffers are full too.
  await until(() => {
    sink.send('message', { text })
    expect(sink.send('message', { text })).toBe(false)
  })
  clock.advance(60_000)
  expect(ended).not.toHaveBeenCalled()
  clock.advance(15_000)
  await until(() => expect(ended).toHaveBeenCalledTimes(1))
})

test('a route can reject a stream with a status, or end it', async () => {
  let refuse = true
  await start(async (_request, sink) => {
    if (refuse) throw new BrokerError('NOT_FOUND', 'There is no news')
    sink.send('message', { last: true })
    sink.end()
    return ended
  })
  expect((await fetch(`${api.address}/api/v1/news`)).status).toBe(404)
  refuse = false
  const response = await fetch(`${api.address}/api/v1/news`)
  expect(await response.text()).toBe('event: message\ndata: {"last":true}\n\n')
  await until(() => expect(ended).toHaveBeenCalledTimes(1))
})

test('the number of streams is limited, and stopping the node ends them', async () => {
  await start(() => ended)
  const readers = await Promise.all(Array.from({ length: 256 }, () => open()))
  const refused = await open()
  expect(refused.response.status).toBe(503)
  expect(await refused.next()).toContain('this node already has 256 open')
  await api.stop()
  expect(await readers[0]!.next()).toBeUndefined()
  await until(() => expect(ended).toHaveBeenCalledTimes(256))
})

test('a tenant that uses all streams loses one to another tenant', async () => {
  await start(() => ended)
  const readers = await Promise.all(Array.from({ length: 256 }, () => open('/tenants/acme/news')))
  expect((await open('/tenants/acme/news')).response.status).toBe(503)
  expect((await open('/tenants/other/news')).response.status).toBe(200)
  await until(() => expect(ended).toHaveBeenCalledTimes(1))
  expect(await figure('flockmq_api_streams')).toBe(256)
  expect(readers[0]!.response.status).toBe(200)
})
