import { execFileSync } from 'node:child_process'
import { copyFileSync, readFileSync, utimesSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { rootCertificates } from 'node:tls'
import { afterAll, afterEach, beforeEach, expect, test, vi } from 'vitest'
import { systemCas } from '../../../../src/base/net/system-cas.ts'
import { Authority } from '../../mqtt/listener/harness.ts'

const authority = new Authority()
const folder = dirname(authority.ca.cert)
const [first, second] = [authority.ca.cert, authority.issue('second', '/CN=second').cert]

beforeEach(() => void vi.stubEnv('NODE_EXTRA_CA_CERTS', undefined))
afterEach(() => void vi.unstubAllEnvs())
afterAll(() => authority.remove())

const certificatesIn = (pem: string) => new Set(pem.replaceAll('\n', '').match(/(?<=CERTIFICATE-----)[^-]+/g))

function expectTrusted(...files: string[]): void {
  const pems = [...rootCertificates, ...files.map((file) => readFileSync(file, 'utf8'))]
  expect(certificatesIn(systemCas()).symmetricDifference(certificatesIn(pems.join(''))).size).toBe(0)
}

test("SSL_CERT_FILE replaces the system's CAs, and is trusted with NODE_EXTRA_CA_CERTS and those of Node.js", () => {
  vi.stubEnv('SSL_CERT_FILE', first).stubEnv('SSL_CERT_DIR', folder)
  expectTrusted(first)
  vi.stubEnv('NODE_EXTRA_CA_CERTS', second)
  expectTrusted(first, second)
})

test('a changed bundle applies to the next connection', () => {
  const bundle = join(folder, 'bundle.pem')
  vi.stubEnv('SSL_CERT_FILE', bundle)
  for (const [seconds, file] of [first, second].entries()) {
    copyFileSync(file, bundle)
    utimesSync(bundle, seconds, seconds)
    expectTrusted(file)
  }
})

test('a pipe without a writer is skipped', () => {
  const pipe = join(folder, 'pipe')
  execFileSync('mkfifo', [pipe])
  vi.stubEnv('SSL_CERT_FILE', pipe)
  expectTrusted()
})
