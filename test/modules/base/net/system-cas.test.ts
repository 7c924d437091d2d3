import { execFileSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { rootCertificates } from 'node:tls'
import { expect, onTestFinished, test } from 'vitest'
import { Authority } from '../../mqtt/listener/harness.ts'

const MODULE = new URL('../../../../src/base/net/system-cas.ts', import.meta.url)

test('SSL_CERT_FILE, NODE_EXTRA_CA_CERTS and the CAs of Node.js are trusted together', () => {
  const authority = new Authority()
  onTestFinished(() => authority.remove())
  const env = { SSL_CERT_FILE: authority.ca.cert, NODE_EXTRA_CA_CERTS: authority.issue('extra', '/CN=extra').cert }
  const program = `require(${JSON.stringify(MODULE.pathname)}).systemCas()`
  const trusted = String(execFileSync(process.execPath, ['-p', program], { env })).replaceAll('\n', '')
  for (const pem of [rootCertificates[0]!, ...Object.values(env).map((file) => readFileSync(file, 'utf8'))])
    expect(trusted.includes(pem.replaceAll('\n', ''))).toBe(true)
})
