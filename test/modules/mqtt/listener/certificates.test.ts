import { createPrivateKey, X509Certificate } from 'node:crypto'
import { copyFileSync, mkdirSync, readFileSync, renameSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { connect } from 'node:tls'
import { afterAll, describe, expect, test } from 'vitest'
import { loadCredentials } from '../../../../src/mqtt/listener/certificates.ts'
import { until } from '../../../support/wait.ts'
import { Authority, Client, NO_TLS, open, type Pem, temporaryDirectory } from './harness.ts'

const root = new Authority('Root')
const issuing = new Authority('Issuing', root)
const sibling = new Authority('Sibling', root)
const namesake = new Authority('Issuing')
const server = root.issue('server', '/CN=broker')
const rsa = root.issue('rsa', '/CN=rsa', { rsa: true })
afterAll(() => {
  for (const authority of [root, issuing, sibling, namesake]) authority.remove()
})

const textOf = (path: string) => readFileSync(path, 'utf8')
const expiryOf = (path: string) => Date.parse(new X509Certificate(textOf(path)).validTo)

function fileWith(content: string | Buffer): string {
  const path = join(temporaryDirectory(), 'file.pem')
  writeFileSync(path, content)
  return path
}

describe('validation', () => {
  const encrypted = { type: 'pkcs8', format: 'pem', cipher: 'aes-128-cbc', passphrase: 'secret' } as const
  test.each<[string, () => Partial<Pem> & { ca?: string }, RegExp]>([
    [
      'an RSA certificate with an EC key',
      () => ({ cert: rsa.cert }),
      /tls.key: .* the key is EC and the certificate is RSA$/,
    ],
    [
      'an EC certificate with an RSA key',
      () => ({ key: rsa.key }),
      /tls.key: .* the key is RSA and the certificate is EC$/,
    ],
    [
      'a chain in reverse order',
      () => ({ cert: fileWith(textOf(root.ca.cert) + textOf(server.cert)) }),
      /must be first in that file$/,
    ],
    [
      'a truncated chain',
      () => ({ cert: fileWith(textOf(server.cert) + textOf(root.ca.cert).slice(0, 200)) }),
      /tls.cert: .* certificate 2 is truncated/,
    ],
    [
      'a truncated CA bundle',
      () => ({ ca: fileWith(textOf(root.ca.cert).slice(0, 200) + textOf(issuing.ca.cert)) }),
      /tls.ca: .* certificate 1 is truncated/,
    ],
    [
      'a DER certificate',
      () => ({ cert: fileWith(new X509Certificate(textOf(server.cert)).raw) }),
      /tls.cert: .* holds no PEM certificate$/,
    ],
    [
      'an encrypted key',
      () => ({ key: fileWith(createPrivateKey(textOf(server.key)).export(encrypted)) }),
      /tls.key: .* is encrypted/,
    ],
  ])('%s is refused', async (_name, change, message) => {
    await expect(loadCredentials('rpc', { ...server, ca: null, ...change() })).rejects.toThrow(message)
  })

  test('one file with CRLF line ends may hold the key and the certificate', async () => {
    const both = fileWith((textOf(server.key) + textOf(server.cert)).replaceAll('\n', '\r\n'))
    expect(await loadCredentials('api', { cert: both, key: both, ca: both })).toMatchObject({
      expiresAtMs: expiryOf(server.cert),
    })
  })

  test('the expiry of a chain is that of the certificate that expires first', async () => {
    const long = issuing.issue('long', '/CN=long', { days: 30, chain: true })
    expect(await loadCredentials('rpc', { ...long, ca: root.ca.cert })).toMatchObject({
      expiresAtMs: expiryOf(long.cert),
      chainExpiresAtMs: expiryOf(issuing.ca.cert),
      caExpiresAtMs: expiryOf(root.ca.cert),
    })
  })
})

test('a tls.ca with only an intermediate accepts the devices that it issued, and no others', async () => {
  const { listener, seen } = await open({
    type: 'tls',
    tls: { ...NO_TLS, ...server, ca: issuing.ca.cert, requireClientCert: true },
  })
  const refused = [
    root.issue('of-root', '/CN=of-root', { chain: true }),
    sibling.issue('of-sibling', '/CN=of-sibling', { chain: true }),
    namesake.issue('of-namesake', '/CN=of-namesake', { chain: true }),
    issuing.issue('expired', '/CN=expired', { days: -1 }),
  ]
  const accepted = [issuing.issue('bare', '/CN=bare'), issuing.issue('chained', '/CN=chained', { chain: true })]
  for (const { cert, key } of [...refused, ...accepted]) {
    new Client(
      connect({
        host: '127.0.0.1',
        port: listener.port,
        ca: textOf(root.ca.cert),
        cert: textOf(cert),
        key: textOf(key),
      }),
    )
  }
  await until(() => seen.length + listener.counters.tlsFailed === 6)
  expect(seen.map(({ info }) => info.certificate?.commonName).sort()).toEqual(['bare', 'chained'])
})

test('a swapped Kubernetes volume is reloaded, unless its key is of another type than its certificate', async () => {
  const volume = temporaryDirectory()
  const publish = (version: string, { cert, key }: Pem) => {
    mkdirSync(join(volume, version))
    copyFileSync(cert, join(volume, version, 'tls.crt'))
    copyFileSync(key, join(volume, version, 'tls.key'))
    symlinkSync(version, join(volume, '..data_tmp'))
    renameSync(join(volume, '..data_tmp'), join(volume, '..data'))
  }
  publish('..1', server)
  for (const name of ['tls.crt', 'tls.key']) symlinkSync(join('..data', name), join(volume, name))
  const tls = { ...NO_TLS, cert: join(volume, 'tls.crt'), key: join(volume, 'tls.key') }
  const { listener } = await open({ type: 'tls', tls }, { certificateCheckMs: 5 })
  const servedName = async () => {
    const socket = connect({ host: '127.0.0.1', port: listener.port, ca: textOf(root.ca.cert) })
    new Client(socket)
    await until(() => socket.authorized)
    return socket.getPeerCertificate().subject.CN
  }

  publish('..2', { cert: rsa.cert, key: server.key })
  await until(() => listener.counters.certificateReloadsFailed > 0)
  expect(await servedName()).toBe('broker')
  publish('..3', rsa)
  await until(() => listener.counters.certificateReloads > 0)
  expect(await servedName()).toBe('rsa')
})
