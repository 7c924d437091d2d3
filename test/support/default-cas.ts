import { readFileSync } from 'node:fs'
import { getCACertificates, setDefaultCACertificates } from 'node:tls'
import { onTestFinished } from 'vitest'

/** Trusts a CA until the test ends. It stands in for `NODE_EXTRA_CA_CERTS`, which is read only when a process starts. */
export function trustByDefault(file: string): void {
  const before = getCACertificates()
  setDefaultCACertificates([readFileSync(file)])
  onTestFinished(() => setDefaultCACertificates(before))
}
