import 'reflect-metadata'
import { KeyObject, webcrypto } from 'node:crypto'
import { once } from 'node:events'
import { copyFileSync, writeFileSync } from 'node:fs'
import { connect } from 'node:net'
import { join } from 'node:path'
import { X509CertificateGenerator } from '@peculiar/x509'
import { afterAll, expect, onTestFinished, test } from 'vitest'
import type { MetricSink } from '../../../src/base/metrics.ts'
import { systemClock, systemRandom } from '../../../src/base/time/clock.ts'
import type { Config } from '../../../src/config/index.ts'
import type { NodeId } from '../../../src/domain/ids.ts'
import { openRpc } from '../../../src/runtime/links.ts'
import { until } from '../../support/wait.ts'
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

async function startPeer(name: string, issued: Pem, authority: { ca: Pem }) {
  const folder = temporaryDirectory()
  const tls = { cert: join(folder, 'cert.pem'), key: join(folder, 'key.pem'), ca: join(folder, 'ca.pem') }
  const install = ({ cert, key }: Pem, { ca }: { ca: Pem }) => {
    copyFileSync(cert, tls.cert)
    copyFileSync(key, tls.key)
    copyFileSync(ca.cert, tls.ca)
  }
  install(issued, authority)
  const config = {
    cluster: { name: 'test', secret: [] },
    rpc: { host: '127.0.0.1', port: 0, tls },
    api: { tls: { cert: null } },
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
  await until(() => expect(b.handshakeFailures()[0]?.fields).toMatchObject({ listener: 'rpc', address: '127.0.0.1' }))
  expect([a.received, b.received]).toEqual([[], []])

  a.install(current.issue('a', '/CN=a'), current)
  await until(() => expect([a.received, b.received]).toEqual([['from b'], ['from a']]))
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
  await until(() => expect(a.metrics()['flockmq_certificate_reloads_total rpc failed']).toBeGreaterThan(0))
  await once(connect(a.rpc.port, '127.0.0.1').end().resume(), 'close')
  b.rpc.peers.join(a)
  b.rpc.peers.send(a.node, CHANNEL, Buffer.from('hello'))
  await until(() => expect(a.received).toEqual(['hello']))
  expect(a.handshakeFailures()).toEqual([])
})

const problemOf = ({ rpc }: Awaited<ReturnType<typeof startPeer>>) => rpc.health()[0]?.message ?? null

test.each([
  ['only serverAuth', () => current.issue('new', '/CN=new', { usage: 'serverAuth' }), 'serverAuth and clientAuth'],
  ['only clientAuth', () => current.issue('new', '/CN=new', { usage: 'clientAuth' }), 'serverAuth and clientAuth'],
  ['an expiry in the past', () => current.issue('new', '/CN=new', { days: -1 }), 'has expired'],
  ['a CA that the nodes do not trust', () => retired.issue('new', '/CN=new'), 'rpc.tls.ca does not accept it'],
])('a renewal with %s is refused and reported, and new links still open', async (_, issue, cause) => {
  const valid = current.issue('valid', '/CN=valid', { usage: 'serverAuth,clientAuth' })
  const a = await startPeer('a', valid, current)
  expect(problemOf(a)).toBe(null)
  a.install(issue(), current)
  await until(() => expect(problemOf(a)).toMatch(new RegExp(`^The changed files are not in use: .*${cause}`)))

  const b = await startPeer('b', valid, current)
  a.rpc.peers.join(b)
  b.rpc.peers.join(a)
  a.rpc.peers.send(b.node, CHANNEL, Buffer.from('from a'))
  b.rpc.peers.send(a.node, CHANNEL, Buffer.from('from b'))
  await until(() => expect([a.received, b.received]).toEqual([['from b'], ['from a']]))

  a.install(current.issue('new', '/CN=new'), current)
  await until(() => expect(problemOf(a)).toBe(null))
})

test('a node that starts with an unusable certificate names the cause', async () => {
  const a = await startPeer('a', current.issue('a', '/CN=a', { usage: 'serverAuth' }), current)
  expect(problemOf(a)).toMatch(/^rpc.tls.cert: other nodes reject this certificate: .*clientAuth$/)
})

test("a node that trusts only its peers' CA is healthy, and can renew its certificate", async () => {
  const a = await startPeer('a', retired.issue('a', '/CN=a'), current)
  expect(problemOf(a)).toBe(null)
  a.install(retired.issue('a', '/CN=a'), current)
  await until(() => expect(a.metrics()['flockmq_certificate_reloads_total rpc ok']).toBeGreaterThan(0))
  expect(problemOf(a)).toBe(null)
})

/** Returns a self-signed certificate, and itself as the CA. The times are in seconds from now. */
async function validBetween(from: number, to: number): Promise<[Pem, { ca: Pem }]> {
  const signingAlgorithm = { name: 'ECDSA', namedCurve: 'P-256', hash: 'SHA-256' }
  const keys = await webcrypto.subtle.generateKey(signingAlgorithm, true, ['sign', 'verify'])
  const [notBefore, notAfter] = [from, to].map((seconds) => new Date(Date.now() + seconds * 1_000))
  const options = { name: 'CN=node', keys, signingAlgorithm, notBefore, notAfter }
  const certificate = await X509CertificateGenerator.createSelfSigned(options, webcrypto)
  const folder = temporaryDirectory()
  const pem = { cert: join(folder, 'cert.pem'), key: join(folder, 'key.pem') }
  writeFileSync(pem.cert, certificate.toString('pem'))
  writeFileSync(pem.key, KeyObject.from(keys.privateKey).export({ type: 'pkcs8', format: 'pem' }))
  return [pem, { ca: pem }]
}

test('a certificate that expires while in use is reported until its renewal becomes valid', async () => {
  const a = await startPeer('a', ...(await validBetween(-60, 2)))
  await until(() => expect(problemOf(a)).toMatch(/has expired$/))
  a.install(...(await validBetween(2, 3_600)))
  await until(() => expect(problemOf(a)).toBe(null))
})
