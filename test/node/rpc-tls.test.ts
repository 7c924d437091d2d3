import { once } from 'node:events'
import { copyFileSync } from 'node:fs'
import { connect } from 'node:net'
import { join } from 'node:path'
import { afterAll, expect, onTestFinished, test, vi } from 'vitest'
import { systemClock, systemRandom } from '../../src/base/clock.ts'
import type { NodeId } from '../../src/base/ids.ts'
import type { MetricSink } from '../../src/base/metrics.ts'
import type { Config } from '../../src/config/index.ts'
import { openRpc } from '../../src/node/links.ts'
import { Authority, type Pem, temporaryDirectory } from '../mqtt/listener/harness.ts'
import { recordingLogger } from '../plugin/helpers.ts'
import { messages } from '../rpc/rig.ts'

const root = new Authority('Root')
const retired = new Authority('Retired', root)
const current = new Authority('Current', root)
afterAll(() => {
  for (const authority of [root, retired, current]) authority.remove()
})

const CHANNEL = messages()
const eventually = (check: () => void) => vi.waitFor(check, 20_000)

async function startPeer(name: string, issued: Pem, authority: Authority) {
  const folder = temporaryDirectory()
  const tls = { cert: join(folder, 'cert.pem'), key: join(folder, 'key.pem'), ca: join(folder, 'ca.pem') }
  const install = ({ cert, key }: Pem, { ca }: Authority) => {
    copyFileSync(cert, tls.cert)
    copyFileSync(key, tls.key)
    copyFileSync(ca.cert, tls.ca)
  }
  install(issued, authority)
  const config = {
    cluster: { name: 'test', secret: [] },
    rpc: { host: '127.0.0.1', port: 0, tls },
    api: { token: null, tokens: {} },
    mqtt: { limits: { packetBytesMax: 1_024 } },
  } as unknown as Config
  const log = recordingLogger()
  const node = name as NodeId
  const rpc = await openRpc(config, {
    node,
    incarnation: 1,
    clock: systemClock,
    random: systemRandom,
    log,
    certificateCheckMs: 20,
  })
  onTestFinished(() => rpc.close())
  const received: string[] = []
  rpc.peers.handleMessages(CHANNEL, {
    received: (_from, message) => void received.push(Buffer.from(message).toString()),
  })
  const metrics = () => {
    const found: Record<string, number> = {}
    const add: MetricSink['gauge'] = (metric, _help, value, labels = {}) => {
      found[[metric, ...Object.values(labels)].join(' ')] = value
    }
    rpc.collect({ counter: add, gauge: add, histogram() {} })
    return found
  }
  const handshakeFailures = () => log.lines.filter(({ message }) => message === 'TLS handshake failed')
  return { node, rpc, install, received, metrics, handshakeFailures, address: `127.0.0.1:${rpc.port}` }
}

test('a node that gets a new certificate and CA can dial and be dialed without a restart', async () => {
  const a = await startPeer('a', retired.issue('a', '/CN=a', { days: 1 }), retired)
  const b = await startPeer('b', current.issue('b', '/CN=b'), current)
  const expiry = () => a.metrics()['flockmq_certificate_expires_timestamp_seconds rpc cert']!
  const before = expiry()
  for (const [from, to] of [
    [a, b],
    [b, a],
  ] as const) {
    from.rpc.peers.join(to)
    from.rpc.peers.send(to.node, CHANNEL, Buffer.from(`from ${from.node}`))
  }
  await eventually(() =>
    expect(b.handshakeFailures()[0]?.fields).toMatchObject({ listener: 'rpc', address: '127.0.0.1' }),
  )
  expect([a.received, b.received]).toEqual([[], []])

  a.install(current.issue('a', '/CN=a'), current)
  await eventually(() => expect([a.received, b.received]).toEqual([['from b'], ['from a']]))
  expect(expiry() - before).toBeGreaterThanOrEqual(86_400)
  expect(a.metrics()).toHaveProperty(['flockmq_certificate_expires_timestamp_seconds rpc ca'])
})

test('an RSA certificate with an EC key is refused at start; on reload the old certificate stays', async () => {
  const valid = current.issue('valid', '/CN=valid')
  const mismatched = { cert: current.issue('rsa', '/CN=rsa', { rsa: true }).cert, key: valid.key }
  await expect(startPeer('c', mismatched, current)).rejects.toThrow(/^rpc.tls.key: .* the certificate is RSA$/)

  const a = await startPeer('a', valid, current)
  const b = await startPeer('b', valid, current)
  a.install(mismatched, current)
  await eventually(() => expect(a.metrics()['flockmq_certificate_reloads_total rpc failed']).toBeGreaterThan(0))
  await once(connect(a.rpc.port, '127.0.0.1').end().resume(), 'close')
  b.rpc.peers.join(a)
  b.rpc.peers.send(a.node, CHANNEL, Buffer.from('hello'))
  await eventually(() => expect(a.received).toEqual(['hello']))
  expect(a.handshakeFailures()).toEqual([])
})
