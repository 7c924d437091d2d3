import { once } from 'node:events'
import { createServer, type ServerResponse } from 'node:http'
import { type AddressInfo, connect } from 'node:net'
import { Duplex } from 'node:stream'
import { text } from 'node:stream/consumers'
import { setImmediate as nextTurn } from 'node:timers/promises'
import * as fc from 'fast-check'
import { expect, onTestFinished, test } from 'vitest'
import { PIPELINE_OPTIONS, pipelineOf, RequestPipeline } from '../../../../src/base/net/http-pipelining.ts'
import { until } from '../../../support/wait.ts'

const GET = 'GET / HTTP/1.1\r\nHost: a\r\n\r\n'
const sized = (body: string) => `POST / HTTP/1.1\r\nHost: a\r\nContent-Length: ${body.length}\r\n\r\n${body}`
const chunked = (body: string) =>
  `POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n${body.length.toString(16)}\r\n${body}\r\n0\r\n\r\n`

/** Connects a server to a stream. With `isRead` false, no response is ever flushed. */
function open(isRead = true) {
  const responses: ServerResponse[] = []
  class Counted extends PIPELINE_OPTIONS.ServerResponse<ServerResponse['req']> {
    readonly index = responses.push(this)
  }
  const server = createServer({ ServerResponse: Counted as typeof ServerResponse })
  const socket = new Duplex({ read: () => {}, write: (_bytes, _encoding, done) => isRead && done() })
  server.emit('connection', socket)
  new RequestPipeline(socket)
  return { server, socket, responses }
}

test.each([
  ['without a body', GET],
  ['with a length', sized('x')],
  ['with chunks', chunked('x')],
  ['after empty lines', `\r\n\r\n${GET}`],
  ['without a Host', 'GET / HTTP/1.1\r\n\r\n'],
  ['with an unknown expectation', 'GET / HTTP/1.1\r\nHost: a\r\nExpect: x\r\n\r\n'],
])('of 3,000 requests %s, one is parsed while it is unanswered, and reads pause', async (_, request) => {
  const { socket, responses } = open(false)
  socket.push(request.repeat(3_000))
  await nextTurn()
  expect([responses.length, socket.isPaused(), socket.destroyed]).toEqual([1, true, false])
})

test('requests keep their order and bodies, however the input is split', async () => {
  const body = fc.array(fc.constantFrom('\r\n', '\n', 'x', GET), { minLength: 1 }).map((parts) => parts.join(''))
  const requests = fc.array(fc.tuple(fc.constantFrom(sized, chunked), body), { minLength: 1, maxLength: 5 })
  await fc.assert(
    fc.property(requests, fc.integer({ min: 1, max: 200 }), async (sent, size) => {
      const { server, socket } = open()
      const bodies: string[] = []
      server.on('request', async (request, response) => response.end(String(bodies.push(await text(request)))))
      const input = sent.map(([frame, each]) => frame(each)).join('')
      for (let at = 0; at < input.length; at += size) socket.push(input.slice(at, at + size))
      while (bodies.length < sent.length && !socket.destroyed) await nextTurn()
      expect(bodies).toEqual(sent.map(([, each]) => each))
    }),
  )
})

test('a length that is hidden behind too many headers closes the connection', async () => {
  const { socket, responses } = open()
  socket.push(`POST / HTTP/1.1\r\nHost: a\r\n${'a:\r\n'.repeat(3_000)}Content-Length: 1\r\n\r\nx${GET.repeat(100)}`)
  await nextTurn()
  // Node.js may refuse such a request itself.
  expect(responses.length).toBeLessThanOrEqual(2)
  expect(socket.destroyed).toBe(true)
})

test('an upgrade gets the bytes that follow its headers', async () => {
  const { server, socket } = open()
  const rest = new Promise((resolve) =>
    server.on('upgrade', (_request, _socket, head) => resolve(`${head}${pipelineOf(socket)!.detach()}`)),
  )
  socket.push(`GET / HTTP/1.1\r\nHost: a\r\nConnection: upgrade\r\nUpgrade: x\r\n\r\n${GET}`)
  expect(await rest).toBe(GET)
})

test('a TCP connection gets all responses, with large bodies between its requests', async () => {
  const lengths: number[] = []
  const server = createServer(PIPELINE_OPTIONS, async (request, response) => {
    lengths.push((await text(request)).length)
    response.end()
  })
  server.on('connection', (socket) => new RequestPipeline(socket))
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const client = connect((server.address() as AddressInfo).port, '127.0.0.1').resume()
  onTestFinished(() => void server.close().closeAllConnections())
  const large = 'x'.repeat(1_000_000)
  client.write(GET.repeat(1_000) + sized(large) + chunked(large) + GET)
  await until(() => expect(lengths).toEqual([...Array(1_000).fill(0), large.length, large.length, 0]))
})
