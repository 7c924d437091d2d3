import { expect, test } from 'vitest'
import { WebSocket } from 'ws'
import { checkTrustedProxies, TrustedProxies } from '../../../../src/mqtt/listener/trusted-proxies.ts'
import { until } from '../../../support/wait.ts'
import { cleanup, open } from './harness.ts'

const proxies = new TrustedProxies('ws', ['10.0.0.0/8', '192.0.2.1', 'fd00::/8'])

test.each([
  ['10.0.0.1', '203.0.113.5', '203.0.113.5'],
  ['198.51.100.9', '203.0.113.5', '198.51.100.9'],
  ['10.0.0.1', '127.0.0.1, 203.0.113.5', '203.0.113.5'],
  ['10.0.0.1', '198.51.100.9,203.0.113.5, 192.0.2.1', '203.0.113.5'],
  ['10.0.0.1', '10.0.0.3, 10.0.0.2', '10.0.0.3'],
  ['10.0.0.1', '203.0.113.5:4711', '203.0.113.5'],
  ['fd00::1', '[2001:DB8:0::1]:4711', '2001:db8::1'],
  ['10.0.0.1', '::ffff:203.0.113.5', '203.0.113.5'],
  ['10.0.0.1', '203.0.113.5, unknown', '10.0.0.1'],
  ['10.0.0.1', '', '10.0.0.1'],
  ['', '203.0.113.5', ''],
])('peer %j with X-Forwarded-For %j is client %j', (peer, header, client) => {
  expect(proxies.clientAddress(peer, header)).toBe(client)
})

test.each(['proxy.example', '10.0.0.0/33', '10.0.0.0/', '::/129', '10.0.0', '*'])(
  '%s is not a trusted proxy',
  (entry) => {
    expect(checkTrustedProxies(['::1', entry])).toEqual([expect.stringContaining(`"${entry}" is not allowed`)])
  },
)

test.each([
  [['127.0.0.1'], '203.0.113.5'],
  [['10.0.0.0/8'], '127.0.0.1'],
  [[], '127.0.0.1'],
])('a WebSocket listener that trusts %j sees %s', async (trustedProxies, address) => {
  const { listener, seen } = await open({ type: 'ws', trustedProxies })
  const headers = { 'X-Forwarded-For': '198.51.100.9, 203.0.113.5' }
  const client = new WebSocket(`ws://127.0.0.1:${listener.port}/mqtt`, 'mqtt', { headers }).on('error', () => {})
  cleanup(() => client.terminate())
  await until(() => seen.length === 1)
  expect(seen[0]!.info.remoteAddress).toBe(address)
})
