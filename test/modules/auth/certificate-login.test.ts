import { expect, test } from 'vitest'
import { BuiltinAuth } from '../../../src/auth/builtin/auth.ts'
import { encodeRole, encodeUser } from '../../../src/auth/builtin/records.ts'
import type { CertificateMapping } from '../../../src/auth/identity.ts'
import { systemClock } from '../../../src/base/time/clock.ts'
import { loadConfig } from '../../../src/config/index.ts'
import type { TenantId } from '../../../src/domain/ids.ts'
import { MemoryRecords } from '../../support/memory-records.ts'
import { authRequest } from '../plugin/helpers.ts'

const tenant = 'acme' as TenantId

async function scene(roles: Pick<CertificateMapping, 'role' | 'roleFrom'>) {
  const records = new MemoryRecords()
  const auth = new BuiltinAuth({
    clock: systemClock,
    certificates: () => ({ tenantFrom: 'none', userFrom: 'cn', ...roles }),
  })
  auth.attach(records)
  const setRole = (name: string, topic: string) =>
    records.write([encodeRole({ tenant, name, rules: [{ effect: 'allow', action: 'both', topics: [topic] }] })])
  for (const name of ['a', 'b']) await setRole(name, name)
  const user = { tenant, name: 'pump', passwordHash: null, roles: ['b'], clientId: null, createdMs: 1 }
  return {
    auth,
    setRole,
    setUser: (disabled: boolean) => records.write([encodeUser({ disabled, ...user })]),
    async logIn(subject: Record<string, string>, commonName = 'pump') {
      const result = await auth.authenticate(
        authRequest({ certificate: { commonName, subject, fingerprint: '', tenant } }),
      )
      if (result.result === 'refused') throw new Error(result.reason)
      return () => ['a', 'b', 'c'].filter((topic) => result.identity.permissions.publish(topic, 0, false)).join()
    },
  }
}

test('a certificate without a stored user needs a listener that opts in, and an existing role', async () => {
  await expect((await scene({})).logIn({ OU: 'a' })).rejects.toThrow(
    'the user that the certificate names does not exist',
  )
  const { logIn } = await scene({ roleFrom: 'ou' })
  await expect(logIn({})).rejects.toThrow('needs one field "ou"')
  await expect(logIn({ OU: 'c' })).rejects.toThrow('role "c" does not exist')
  await expect(logIn({ OU: 'a' }, 'pump\0b')).rejects.toThrow('valid user name')
  expect((await (await scene({ role: 'b' })).logIn({ OU: 'a' }))()).toBe('b')
})

test('a changed role and a new stored user apply to connected devices and to wills', async () => {
  const { auth, logIn, setRole, setUser } = await scene({ roleFrom: 'ou', role: 'b' })
  const away = { tenant, user: 'pump', clientId: 'c', certificateRole: 'a' }
  const will = () => ['a', 'b', 'c'].filter((topic) => auth.mayPublishWill(away, { topic })).join()
  const checks = [await logIn({ OU: 'a' }), await logIn({}), will]
  const allowed = () => checks.map((check) => check())
  expect(allowed()).toEqual(['a', 'b', 'a'])
  await setRole('a', 'c')
  expect(allowed()).toEqual(['c', 'b', 'c'])
  await setUser(false)
  expect(allowed()).toEqual(['b', 'b', 'b'])
  await setUser(true)
  expect(allowed()).toEqual(['', '', ''])
  await expect(logIn({ OU: 'a' })).rejects.toThrow('the user is disabled')
})

test.each([
  ['tls.fromProxy=cn', 'trustedProxies: is required'],
  ['tls.fromProxy=cn', 'needs proxyProtocol: required'],
  ['tls.fromProxy=cn type=tls', 'needs a listener of type tcp, ws or http'],
  ['tls.fromProxy=cn tls.roleFromCert=ou', 'needs tls.fromProxy: fields'],
  ['tls.certRole=device', 'tls.userFromCert: is required'],
  ['tls.clientIdFromCert=cn', 'tls.ca: is required'],
  ['tls.tenantCas=certs/ca.pem:acme', 'is not a valid tenant name'],
])('a listener with %s is refused: %s', (given, problem) => {
  const settings = given.split(' ').map((setting) => `mqtt.listeners.tcp.${setting}`)
  const machine = { hostName: 'test', memoryBytes: 2 ** 32, cores: 1 }
  expect(() => loadConfig({ file: null, settings, environment: {}, machine })).toThrow(problem)
})
