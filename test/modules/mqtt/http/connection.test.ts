/** The deadlines and bounds of an HTTP connection, with the real parser, a fake transport and a fake clock. */
import { createServer } from 'node:http'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { silentLogger } from '../../../../src/base/logging.ts'
import { PIPELINE_OPTIONS } from '../../../../src/base/net/http-pipelining.ts'
import type { Clock } from '../../../../src/base/time/clock.ts'
import { HttpConnection } from '../../../../src/mqtt/http/connection.ts'
import { Exchange } from '../../../../src/mqtt/http/exchange.ts'
import { jsonResponse, problemResponse, refusalOf } from '../../../../src/mqtt/http/responses.ts'
import type { Transport } from '../../../../src/mqtt/listener/index.ts'
import { FairPool } from '../../../../src/rpc/access/fair-pool.ts'
import { until } from '../../../support/wait.ts'

const post = (body: string, length = body.length) =>
  `POST /a HTTP/1.1\r\nHost: a\r\nContent-Length: ${length}\r\n\r\n${body}`

function open({
  hasLoggedIn = true,
  capacity = 1_000_000,
  login = Promise.resolve(),
  response = jsonResponse({}),
} = {}) {
  const seen = {
    output: '',
    isEnded: false,
    isPaused: false,
    isClosed: false,
    isBlocked: false,
    lingerMs: undefined as number | undefined,
    refusals: [] as string[],
    bodies: [] as string[],
  }
  const memory = new FairPool({ capacity, reserve: 0, refusal: 'full' })
  const transport: Transport = {
    onData: () => {},
    onClose: () => {},
    onDrain: () => {},
    writableBytes: 0,
    write: (bytes) => {
      seen.output += bytes
      return !seen.isBlocked
    },
    pause: () => void (seen.isPaused = true),
    resume: () => void (seen.isPaused = false),
    end: (_, lingerMs) => void Object.assign(seen, { isEnded: true, lingerMs }),
    destroy: () => transport.onClose(null),
    setNoDelay: () => {},
  }
  let deadline = { ms: 0, expire: () => {} }
  const after: Clock['after'] = (ms, expire) => {
    deadline = { ms, expire }
    return () => {}
  }
  const respond = async (exchange: Exchange) => {
    try {
      await login
      seen.bodies.push(String(await exchange.readBody('acme', 500_000)))
      return response
    } catch (error) {
      return problemResponse(refusalOf(error)!)
    }
  }
  const parser = createServer(PIPELINE_OPTIONS, (request, response) =>
    connection.serve(new Exchange(request, response, false, memory)),
  )
  const connection: HttpConnection = new HttpConnection(
    transport,
    {
      hasLoggedIn,
      respond,
      refused: ({ message }) => void seen.refusals.push(message),
      responded: () => {},
      closed: () => void (seen.isClosed = true),
    },
    { clock: { after } as Clock, log: silentLogger, connectTimeoutMs: 10_000 },
    (stream) => parser.emit('connection', stream),
  )
  const step = async (action: () => void) => {
    action()
    await nextTurn()
  }
  return {
    seen,
    memory,
    connection,
    statuses: () => [...seen.output.matchAll(/^HTTP\/1.1 (\d+)/gm)].map(([, status]) => Number(status)),
    send: (text: string) => step(() => transport.onData(Buffer.from(text))),
    deadline: () => deadline,
    drain: () => step(() => transport.onDrain()),
    disconnect: () => step(() => transport.onClose(null)),
    expire: (expectedMs: number) => {
      expect(deadline.ms).toBe(expectedMs)
      return step(deadline.expire)
    },
  }
}

test('unfinished headers end at the connect timeout, and an idle connection later', async () => {
  const slow = open({ hasLoggedIn: false })
  await slow.send('POST /a HT')
  await slow.expire(10_000)
  expect([slow.seen.isEnded, slow.statuses(), slow.seen.refusals.length]).toEqual([true, [408], 1])

  const idle = open()
  await idle.send(`${post('x')}\r\n`)
  expect(idle.seen).toMatchObject({ isEnded: false, isPaused: false })
  await idle.expire(75_000)
  expect([idle.seen.isEnded, idle.statuses()]).toEqual([true, [200]])
})

test.each([
  [true, 75],
  [false, 10],
])('Keep-Alive states the time for the next headers (logged in: %s)', async (hasLoggedIn, seconds) => {
  const { send, seen, expire, statuses } = open({ hasLoggedIn })
  await send(post('x'))
  expect(seen.output.match(/^Keep-Alive.*/gm)).toEqual([`Keep-Alive: timeout=${seconds}`])
  await nextTurn()
  await send('POST /a HT')
  await expire(seconds * 1000)
  expect(statuses()).toEqual([200, 408])
})

test.each(['reads', 'stalls', 'leaves'])(
  'progress renews the deadline of a download whose client then %s',
  async (client) => {
    const response = jsonResponse(['x'.repeat(100_000)])
    const { send, seen, drain, deadline, expire, disconnect, memory } = open({ response })
    seen.isBlocked = true
    await send(post('x').replace('1.1', '1.0'))
    expect(seen.output.length).toBeLessThan(20_000)
    const first = deadline()
    await drain()
    expect(deadline()).not.toBe(first)
    if (client === 'reads') {
      seen.isBlocked = false
      await drain()
      expect([seen.output.endsWith(String(response.body)), seen.lingerMs]).toEqual([true, 300_000])
    } else await (client === 'stalls' ? expire(300_000) : disconnect())
    expect([seen.isClosed, memory.used]).toEqual([client !== 'reads', 0])
    expect(seen.refusals).toEqual(client === 'stalls' ? ['The download made no progress for 300 s'] : [])
  },
)

test('a slow body gets 408, is not published when it completes, and frees its memory', async () => {
  const { send, expire, statuses, seen, memory, disconnect } = open()
  await send(post('x', 2))
  expect(memory.used).toBeGreaterThan(0)
  await expire(60_000)
  await send('y')
  await disconnect()
  expect([statuses(), seen.bodies, seen.isClosed, memory.used]).toEqual([[408], [], true, 0])
})

test('a complete publish may wait ten minutes for its outcome', async () => {
  const { send, expire, seen } = open({ login: new Promise(() => {}) })
  await send(post('1'))
  await expire(60_000)
  expect(seen.isClosed).toBe(false)
  await expire(540_000)
  expect(seen.isClosed).toBe(true)
})

test('a client that does not read its response is not read either, and is then dropped', async () => {
  const { send, expire, seen, memory } = open()
  seen.isBlocked = true
  await send(post('1') + post('2'))
  expect(seen).toMatchObject({ isPaused: true, bodies: ['1'] })
  await expire(60_000)
  expect([seen.isClosed, memory.used]).toEqual([true, 0])
})

test.each(['stays', 'leaves'])('pipelined requests are served in order if their client %s', async (client) => {
  const { send, disconnect, seen } = open()
  const bodies = Array.from({ length: 1_000 }, (_, i) => String(i))
  await send(bodies.map((body) => post(body)).join(''))
  if (client === 'leaves') await disconnect()
  await until(() => expect([seen.bodies, seen.isClosed]).toEqual([bodies, client === 'leaves']))
})

test('a connection without a login ends after a few requests', async () => {
  const { send, seen, statuses } = open({ hasLoggedIn: false })
  await send(post('x').repeat(6))
  await until(() => expect([statuses().length, seen.isEnded]).toEqual([4, true]))
})

test.each([
  ['complete', post('x'.repeat(200_000)), 1],
  ['truncated', post('x'.repeat(200_000), 200_001), 0],
])('a %s request whose client leaves during its login', async (_, request, published) => {
  let logIn = () => {}
  const { send, disconnect, seen, memory } = open({ login: new Promise((resolve) => (logIn = resolve)) })
  await send(request.slice(0, 100_000))
  await send(request.slice(100_000))
  await disconnect()
  logIn()
  await nextTurn()
  expect([seen.bodies.length, seen.isClosed, memory.used]).toEqual([published, true, 0])
})

test('a body beyond the memory for payloads gets 503', async () => {
  const { send, statuses, memory } = open({ capacity: 10_000 })
  await send(post('x'.repeat(20_000)))
  expect([statuses(), memory.used]).toEqual([[503], 0])
})

test('a shutdown answers the request that has begun', async () => {
  const { send, connection, seen, disconnect } = open()
  await send(post('x', 2))
  const stopped = connection.stop()
  await send(`y${post('later')}`)
  expect(seen).toMatchObject({ bodies: ['xy'], isEnded: true, output: expect.stringContaining('Connection: close') })
  await disconnect()
  await stopped
})
