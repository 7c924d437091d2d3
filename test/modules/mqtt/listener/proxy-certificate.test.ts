import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { RememberedLogins } from '../../../../src/auth/remembered-logins.ts'
import { systemClock } from '../../../../src/base/time/clock.ts'
import { readProxyCertificate } from '../../../../src/mqtt/listener/proxy-certificate.ts'
import type { ProxyTlv } from '../../../../src/mqtt/listener/proxy-protocol.ts'
import { until } from '../../../support/wait.ts'
import { authRequest, recordingLogger } from '../../plugin/helpers.ts'
import { dial, NO_TLS, open } from './harness.ts'

const encode = ({ type, value }: ProxyTlv) => Buffer.from([type, value.length >> 8, value.length, ...value])
const uniqueId = (text: string): ProxyTlv => ({ type: 0x05, value: Buffer.from(text) })

function ssl(flags: number, error: number, ...names: string[]): ProxyTlv {
  const parts = names.map((name) => encode({ type: 0x22, value: Buffer.from(name, 'latin1') }))
  return { type: 0x20, value: Buffer.concat([Buffer.from([flags, 0, 0, 0, error]), ...parts]) }
}

/** The header names 192.0.2.1 as the client. */
function header(...tlvs: ProxyTlv[]): Buffer {
  const value = Buffer.concat([Buffer.from([192, 0, 2, 1, 127, 0, 0, 1, 0, 9, 0, 9]), ...tlvs.map(encode)])
  return Buffer.concat([Buffer.from('\r\n\r\n\0\r\nQUIT\n\x21'), encode({ type: 0x11, value })])
}

const PUMP = ssl(7, 0, 'pump')
const problem = (text: string) => expect.objectContaining({ problem: expect.stringContaining(text) })
const subject = (fields: object) => expect.objectContaining({ subject: { CN: 'pump', ...fields } })

test.each<[string, ProxyTlv[], boolean, unknown]>([
  ['a verified certificate', [PUMP, uniqueId('O=ignored&end')], false, subject({})],
  ['a resumed session', [ssl(5, 0, 'pump')], false, subject({})],
  ['no certificate', [ssl(1, 0, 'pump')], false, null],
  ['no TLS', [ssl(6, 0, 'pump')], false, null],
  ['an expired certificate', [ssl(7, 10, 'pump')], false, problem('CERT_HAS_EXPIRED')],
  ['an unknown CA', [ssl(7, 21, 'pump')], false, problem('error 21')],
  ['two SSL fields', [PUMP, PUMP], false, problem('malformed')],
  ['two names', [ssl(7, 0, 'a', 'b')], false, problem('common name')],
  ['a name with U+0000', [ssl(7, 0, 'a\0b')], false, problem('common name')],
  ['a name that is not UTF-8', [ssl(7, 0, '\xff')], false, problem('common name')],
  ['further fields', [PUMP, uniqueId('O=a%26b&OU=-&end')], true, subject({ O: 'a&b' })],
  ['shortened fields', [PUMP, uniqueId('O=acme')], true, problem('must end with')],
  ['a repeated field', [PUMP, uniqueId('O=a&OU=b&O=c&end')], true, problem('once each')],
])('a header with %s', (_name, tlvs, hasFields, expected) => {
  expect(readProxyCertificate(tlvs, hasFields)).toEqual(expected)
})

test('a changed or shortened SSL field is never accepted with an error code', async () => {
  const { length } = PUMP.value
  const changed = fc.property(fc.nat(length - 1), fc.nat(255), fc.nat(2 * length), (at, byte, end) => {
    const value = Buffer.from(PUMP.value)
      .fill(byte, at, at + 1)
      .subarray(0, end)
    const result = readProxyCertificate([{ type: 0x20, value }], false)
    expect(result === null || 'problem' in result || value.readUInt32BE(1) === 0).toBe(true)
  })
  await fc.assert(changed, { numRuns: 500 })
})

test('only a listener that opts in believes a proxy, and only a trusted one', async () => {
  const outcomeOf = async (fromProxy: 'off' | 'cn', proxy: string, ...tlvs: ProxyTlv[]) => {
    const logger = recordingLogger()
    const tls = { ...NO_TLS, fromProxy, requireClientCert: fromProxy !== 'off' }
    const { listener, seen } = await open({ proxyProtocol: 'required', trustedProxies: [proxy], tls }, { logger })
    dial(listener).socket.write(header(...tlvs))
    await until(() => seen.length + logger.lines.length > 0)
    return logger.lines[0]?.fields.reason ?? seen[0]!.info.certificate
  }
  expect(await outcomeOf('cn', '127.0.0.1', PUMP)).toMatchObject({ commonName: 'pump' })
  expect(await outcomeOf('off', '127.0.0.1', PUMP)).toBeNull()
  expect(await outcomeOf('cn', '192.0.2.1', PUMP)).toContain('not in trustedProxies')
  expect(await outcomeOf('cn', '127.0.0.1', ssl(7, 10, 'pump'))).toContain('CERT_HAS_EXPIRED')
  expect(await outcomeOf('cn', '127.0.0.1')).toContain('sent no certificate')
})

test('certificates without a fingerprint do not share a remembered login', () => {
  const logins = new RememberedLogins({ whenDown: 'remember', rememberSeconds: 1, rememberedMax: 1 }, systemClock)
  const keyOf = (CN: string) =>
    logins.keyOf(authRequest({ certificate: { commonName: CN, subject: { CN }, fingerprint: '' } }))
  expect(keyOf('a')).not.toBe(keyOf('b'))
})
