import { describe, expect, test } from 'vitest'
import { type CertificateMapping, NO_CERTIFICATE_MAPPING, readClaim } from '../../../src/auth/identity.ts'
import { NoAuth } from '../../../src/auth/none.ts'
import { isLoopback } from '../../../src/base/net/loopback.ts'
import { isTenantName } from '../../../src/domain/ids.ts'
import { authRequest } from '../plugin/helpers.ts'

const CERTIFICATE = { commonName: 'dev-1', subject: { CN: 'dev-1', O: 'acme', OU: 'a/b' }, fingerprint: 'f' }
const SDK = '?SDK=IoTDeviceSDK/Python&Version=1.5.0'
const claim = (username: string | null, mapping: Partial<CertificateMapping> | null) =>
  readClaim(authRequest({ username, certificate: mapping === null ? null : CERTIFICATE }), {
    ...NO_CERTIFICATE_MAPPING,
    ...(mapping ?? { tenantFrom: 'o', userFrom: 'cn' }),
  })
const is = (tenant: string, user: string | null, proven = false) => ({ ok: true, tenant, user, proven })

describe('the identity that a client claims', () => {
  test.each([
    ['a plain name', 'alice', {}, is('default', 'alice')],
    ['tenant/user', 'acme/alice', {}, is('acme', 'alice')],
    ['only the first slash counts', 'acme/a/b', {}, is('acme', 'a/b')],
    ['an empty text is no tenant', '/alice', {}, is('default', '/alice')],
    ['a wildcard is no tenant', '+/alice', {}, is('default', '+/alice')],
    ['the name of an SDK is no tenant', SDK, {}, is('default', SDK)],
    ['the name of an SDK after a login', `acme/alice${SDK}`, {}, is('acme', `alice${SDK}`)],
    ['the name of an SDK, with the tenant from the certificate', SDK, { tenantFrom: 'o' }, is('acme', SDK)],
    ['nobody', null, {}, is('default', null)],
    ['an empty name', '', {}, is('default', '')],
    ['no certificate on a listener that could use one', 'other/bob', null, is('other', 'bob')],
    ['the tenant from the certificate', 'alice', { tenantFrom: 'o' }, is('acme', 'alice')],
    ['the same tenant twice', 'acme/alice', { tenantFrom: 'o' }, is('acme', 'alice')],
    ['anonymous, with the tenant from the certificate', null, { tenantFrom: 'o' }, is('acme', null)],
    ['user and tenant from the certificate', 'x/y', { tenantFrom: 'o', userFrom: 'cn' }, is('acme', 'dev-1', true)],
    [
      'only the user from the certificate: the user name selects no tenant',
      'acme/y',
      { userFrom: 'cn' },
      is('default', 'dev-1', true),
    ],
  ] as const)('%s', (_, username, mapping, expected) => expect(claim(username, mapping)).toEqual(expected))

  test.each([
    [
      'another tenant than the certificate',
      'other/alice',
      { tenantFrom: 'o' },
      'differs from the one in the certificate',
    ],
    [
      'the default tenant, spelled out',
      'default/alice',
      { tenantFrom: 'o' },
      'differs from the one in the certificate',
    ],
    ['a field that is not a tenant name', 'alice', { tenantFrom: 'ou' }, 'not a valid tenant name'],
  ] as const)('%s is refused', (_, username, mapping, reason) => {
    expect(claim(username, mapping)).toEqual({ ok: false, reason: expect.stringContaining(reason) })
  })

  test('a missing or repeated certificate field identifies no one', () => {
    for (const subject of [{}, { O: ['acme', 'other'] as unknown as string }, { O: '' }]) {
      const certificate = { ...CERTIFICATE, subject: subject as Record<string, string> }
      for (const mapping of [
        { tenantFrom: 'o', userFrom: 'cn' },
        { tenantFrom: 'cn', userFrom: 'o' },
      ] as const) {
        expect(readClaim(authRequest({ certificate }), mapping)).toMatchObject({ ok: false })
      }
    }
  })

  test.each(['a', 'Ümläut-1', 'a.b_c:d@e', 'x'.repeat(64)])('%j is a tenant name', (name) =>
    expect(isTenantName(name)).toBe(true),
  )
  test.each(['', 'a/b', 'a b', '+', '#', 'a\0', 'x'.repeat(65), '(other)', 'a\n'])('%j is not a tenant name', (name) =>
    expect(isTenantName(name)).toBe(false),
  )
})

describe('auth none', () => {
  test('accepts every client into the tenant of its user name, and allows everything', () => {
    const auth = new NoAuth()
    expect(auth.authenticate(authRequest({ username: 'acme/alice', password: 'x' }))).toMatchObject({
      result: 'accepted',
      identity: { tenant: 'acme', user: 'alice', permissions: { all: true } },
    })
    expect(auth.authenticate(authRequest())).toMatchObject({ identity: { tenant: 'default', user: '' } })
    expect(auth.authenticate(authRequest({ username: SDK }))).toMatchObject({
      identity: { tenant: 'default', user: SDK },
    })
  })

  test('takes the tenant from the certificate if the listener is configured to', () => {
    const auth = new NoAuth((listener) => ({ tenantFrom: listener === 'tls' ? 'o' : 'none', userFrom: 'none' }))
    const request = authRequest({ certificate: CERTIFICATE })
    expect(auth.authenticate({ ...request, listener: 'tls' })).toMatchObject({ identity: { tenant: 'acme' } })
    expect(auth.authenticate({ ...request, listener: 'tcp' })).toMatchObject({ identity: { tenant: 'default' } })
  })

  test.each([
    '127.0.0.1',
    '127.9.9.9',
    '::1',
    '[::1]',
    'localhost',
    '0:0:0:0:0:0:0:1',
    '::ffff:127.0.0.1',
    'LOCALHOST',
  ])('%s is a loopback address', (host) => expect(isLoopback(host)).toBe(true))
  test.each([
    '0.0.0.0',
    '::',
    '10.0.0.1',
    '',
    '128.0.0.1',
    'localhost.example.com',
    '127.evil.com',
    '::2',
    'fe80::1',
    '::ffff:10.0.0.1',
  ])('%j is not a loopback address', (host) => expect(isLoopback(host)).toBe(false))
})
