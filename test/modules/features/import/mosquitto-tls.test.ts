import { execFileSync } from 'node:child_process'
import { copyFileSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, expect, onTestFinished, test } from 'vitest'
import { sourceFiles } from '../../../../src/features/import/cli/source-files.ts'
import { type ConfigTree, Conversion } from '../../../../src/features/import/conversion.ts'
import { convertMosquitto } from '../../../../src/features/import/mosquitto/index.ts'
import { canRunMosquitto, startMosquitto } from '../../../support/mosquitto.ts'
import { servedChain } from '../../../support/served-chain.ts'
import { Authority, NO_TLS, open, temporaryDirectory } from '../../mqtt/listener/harness.ts'
import { fromMosquitto, notesOf, problemsOf } from './convert.ts'

const root = new Authority('Root')
const issuing = new Authority('Issuing', root)
const unrelated = new Authority('Unrelated')
const bare = issuing.issue('bare', '/CN=broker')
const full = issuing.issue('full', '/CN=broker', { chain: true })
afterAll(() => {
  for (const authority of [root, issuing, unrelated]) authority.remove()
})

const textOf = (path: string) => readFileSync(path, 'utf8')
const tlsOf = ({ config }: Conversion) =>
  (((config.mqtt as ConfigTree).listeners as ConfigTree).tls as ConfigTree).tls as ConfigTree

function cafile(...authorities: Authority[]): string {
  const path = join(temporaryDirectory(), 'chain.pem')
  writeFileSync(path, authorities.map(({ ca }) => textOf(ca.cert)).join(''))
  return `cafile ${path}`
}

function capath(...authorities: Authority[]): string {
  const path = temporaryDirectory()
  for (const [i, { ca }] of authorities.entries()) copyFileSync(ca.cert, join(path, `${i}.pem`))
  execFileSync('openssl', ['rehash', path])
  return `capath ${path}`
}

test.runIf(canRunMosquitto).each([
  ['cafile', bare, () => [cafile(issuing)], 2],
  ['an unsorted bundle', bare, () => [cafile(root, unrelated, issuing)], 3],
  ['capath', bare, () => [capath(unrelated, issuing)], 2],
  ['cafile and capath', bare, () => [cafile(root), capath(issuing)], 3],
  ['an empty capath', bare, () => [capath()], 1],
  ['a complete certfile', full, () => [cafile(issuing, root)], 2],
  ['client certificates', bare, () => [cafile(issuing, unrelated), 'require_certificate true'], 2],
])('with %s, the listener sends the chain that mosquitto sends', async (name, { cert, key }, lines, length) => {
  const [source, out] = [temporaryDirectory(), temporaryDirectory()]
  const mosquitto = await startMosquitto(source, [`certfile ${cert}`, `keyfile ${key}`, ...lines()])
  onTestFinished(() => mosquitto.stop())
  const conversion = new Conversion(sourceFiles(undefined, [source]), out)
  convertMosquitto('mosquitto.conf', textOf(join(source, 'mosquitto.conf')), 'host', conversion)
  for (const [file, content] of conversion.files) writeFileSync(join(out, file), content)
  expect(problemsOf(conversion)).toEqual([])
  expect('ca' in tlsOf(conversion)).toBe(name === 'client certificates')

  const { listener } = await open({ type: 'tls', tls: { ...NO_TLS, ...tlsOf(conversion) } })
  const [expected, sent] = await Promise.all([servedChain(mosquitto.port), servedChain(listener.port)])
  expect(expected).toHaveLength(length)
  expect(sent).toEqual(expected)
})

const TLS = 'listener 8883 127.0.0.1\nallow_anonymous true\ncertfile c.pem\nkeyfile k.pem\n'

test('cafile stays in place for its renewals, and is reported if only it is missing', () => {
  const text = `${TLS}cafile chain.pem`
  const files = { 'c.pem': textOf(bare.cert) }
  expect(tlsOf(fromMosquitto(text, { ...files, 'chain.pem': textOf(issuing.ca.cert) })).chain).toBe('/old/chain.pem')
  expect(tlsOf(fromMosquitto(text)).chain).toBe('/old/chain.pem')
  expect(notesOf(fromMosquitto(text, files), 'unconverted')).toEqual(['cafile'])
})

test.each([
  ['tls_version tlsv1.3', { minVersion: 'TLSv1.3' }],
  ['tls_version tlsv1.1\nciphers HIGH:@SECLEVEL=0', { minVersion: 'TLSv1.1', ciphers: 'HIGH:@SECLEVEL=0' }],
  ['ciphers AES256-SHA, AES128-SHA:TLS_AES_128_GCM_SHA256', { ciphers: 'AES256-SHA:AES128-SHA' }],
  ['ciphers_tls1.3 TLS_AES_128_GCM_SHA256', { ciphers: 'DEFAULT:TLS_AES_128_GCM_SHA256' }],
])('%j is converted', (lines, expected) => {
  const conversion = fromMosquitto(TLS + lines)
  expect(tlsOf(conversion)).toEqual({ cert: '/old/c.pem', key: '/old/k.pem', ...expected })
  expect([problemsOf(conversion), notesOf(conversion, 'permissive')]).toEqual([[], []])
})
