import { expect, test } from 'vitest'
import { missingAddressNotices } from '../../../../src/features/doctor/probes/certificate-addresses.ts'
import type { CertificateFacts } from '../../../../src/rpc/generated/doctor.ts'

test.each([
  ['0.0.0.0', ['a', '10.0.0.9'], ['10.0.0.1']],
  ['0.0.0.0', ['a', '10.0.0.1'], []],
  ['::', ['a', '127.0.0.1'], ['10.0.0.1', 'fd00::1']],
  ['fd00::1', ['a', '127.0.0.1'], ['fd00::1']],
  ['::', ['a.example.com'], []],
  ['::', ['balancer', '10.0.0.9'], []],
])('an endpoint on %s with a certificate for %j lacks %j', (host, names, expected) => {
  const certificates = [{ endpoint: 'api', names } as CertificateFacts]
  const hosts = ['a', '10.0.0.1', 'fd00::1', 'fe80::1']
  const notices = missingAddressNotices([{ endpoint: 'api', host, files: { cert: 'tls.pem' } }], {
    hosts,
    certificates,
  })
  expect(notices.flatMap(({ message }) => message.match(/(?<=--add-host )[\w.:]+/g))).toEqual(expected)
})
