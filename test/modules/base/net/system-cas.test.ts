import { execFileSync } from 'node:child_process'
import { copyFileSync, readFileSync, utimesSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { rootCertificates } from 'node:tls'
import { afterAll, expect, test } from 'vitest'
import { systemCas } from '../../../../src/base/net/system-cas.ts'
import { Authority } from '../../mqtt/listener/harness.ts'

const authority = new Authority()
const folder = dirname(authority.ca.cert)
const [first, second] = [authority.ca.cert, authority.issue('second', '/CN=second').cert]

afterAll(() => authority.remove())

const certificatesIn = (pem: string) => new Set(pem.replaceAll('\n', '').match(/(?<=CERTIFICATE-----)[^-]+/g))

function expectTrusted(variables: Record<string, string>, ...files: string[]): void {
  const pems = [...rootCertificates, ...files.map((file) => readFileSync(file, 'utf8'))]
  expect(certificatesIn(systemCas(variables)).symmetricDifference(certificatesIn(pems.join(''))).size).toBe(0)
}

test("SSL_CERT_FILE replaces the system's CAs, and is trusted with NODE_EXTRA_CA_CERTS and those of Node.js", () => {
  expectTrusted({ SSL_CERT_FILE: first, SSL_CERT_DIR: folder }, first)
  expectTrusted({ SSL_CERT_FILE: first, NODE_EXTRA_CA_CERTS: second }, first, second)
})

test('a changed bundle applies to the next connection', () => {
  const bundle = join(folder, 'bundle.pem')
  for (const [seconds, file] of [first, second].entries()) {
    copyFileSync(file, bundle)
    utimesSync(bundle, seconds, seconds)
    expectTrusted({ SSL_CERT_FILE: bundle }, file)
  }
})

test('a pipe without a writer is skipped', () => {
  const pipe = join(folder, 'pipe')
  execFileSync('mkfifo', [pipe])
  expectTrusted({ SSL_CERT_FILE: pipe })
})
