import { expect, test } from 'vitest'
import { parseBrokerUrl } from '../../../src/cli/mqtt-connection.ts'
import { formatAddress, hostAndPort, parseAddress } from '../../../src/mqtt-client/transport.ts'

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
