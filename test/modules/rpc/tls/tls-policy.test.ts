import { expect, test } from 'vitest'
import { tlsPolicy } from '../../../../src/rpc/tls/tls-policy.ts'

test.each([
  ['3.0.15+quic', false],
  ['3.4.1', false],
  ['3.5.0', true],
  ['3.10.0', true],
  ['4.0.0', true],
])('OpenSSL %s enables the hybrid key exchange: %s', (version, isEnabled) => {
  expect(tlsPolicy(version).ecdhCurve.includes('MLKEM')).toBe(isEnabled)
})
