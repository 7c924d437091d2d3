import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { expect, onTestFinished, test } from 'vitest'
import { WebSocketServer } from 'ws'
import { parseBrokerUrl } from '../../../src/command/mqtt-connection.ts'
import { formatAddress, hostAndPort, openSocket, parseAddress } from '../../../src/mqtt-client/transport.ts'

test.each([
  ['wss://127.0.0.1:443', 443],
  ['WSS://user:80@127.0.0.1:0443/mqtt?a=:1', 443],
  ['ws://127.0.0.1:80/mqtt', 80],
  ['ws://[::1]:80', 80],
  ['ws://127.0.0.1:443', 443],
  ['wss://127.0.0.1:80', 80],
  ['ws://user:80@127.0.0.1/a:80', 8083],
  ['wss://[::1]', 8084],
  ['wss://127.0.0.1:/', 8084],
  ['mqtt://127.0.0.1', 1883],
  ['mqtts://127.0.0.1', 8883],
  ['mqtts://127.0.0.1:443', 443],
])('%s has port %i', (text, port) => {
  const url = parseAddress(text)
  // `bench` passes the URL to its child processes as text.
  const copies = [url, parseBrokerUrl(text), new URL(url.href), parseAddress(formatAddress(url))]
  expect(copies.map((each) => hostAndPort(each).port)).toEqual([port, port, port, port])
})

test('an interim HTTP response before the WebSocket upgrade is ignored', async () => {
  const server = createServer().on('upgrade', (_request, socket) => socket.write('HTTP/1.1 103 Early Hints\r\n\r\n'))
  new WebSocketServer({ server }).on('connection', (peer) => peer.send(Buffer.from('hello')))
  await once(server.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => void server.close())
  const socket = await openSocket(parseAddress(`ws://127.0.0.1:${(server.address() as AddressInfo).port}`), {
    tls: {},
    caSetting: '--ca',
  })
  onTestFinished(() => void socket.destroy())
  expect(String(await once(socket, 'data'))).toBe('hello')
})
