import { readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { Terminal } from './run-page.ts'

test('the commands of the page on certificates work', async () => {
  const terminal = await Terminal.open()
  const page = readFileSync('docs/security/tls.md', 'utf8')
  await terminal.runPage(page.slice(page.indexOf('\n## Certificates\n'), page.indexOf("\n## Let's Encrypt\n")))
  const { stdout } = await terminal.run('openssl verify -x509_strict -CAfile both.pem new.pem tls-cert.pem')
  expect(stdout).toBe('new.pem: OK\ntls-cert.pem: OK\n')
})
