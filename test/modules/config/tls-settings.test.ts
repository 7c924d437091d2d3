import { expect, test } from 'vitest'
import { inspectConfig } from '../../../src/config/index.ts'

function inspect(...tls: string[]) {
  const listener = ['type=tls', ...['cert=a', 'key=b', ...tls].map((setting) => `tls.${setting}`)]
  const settings = listener.map((setting) => `mqtt.listeners.s.${setting}`)
  const machine = { hostName: 'box', memoryBytes: 4e9, cores: 4 }
  return inspectConfig({ file: null, settings, environment: {}, machine })
}

test.each([
  [['minVersion=SSLv3'], 'TLSv1.2'],
  [['minVersion=TLSv1.3', 'maxVersion=TLSv1.2'], 's.tls.minVersion: TLSv1.3 is above tls.maxVersion'],
  [['minVersion=TLSv1.1'], 'only at security level 0'],
  [['ciphers=nonsense'], 's.tls.ciphers: "nonsense" is malformed or selects no usable cipher'],
  [['ciphers=@SECLEVEL=1'], 'selects no usable cipher'],
  [['ciphers=HIGH:@SECLEVEL=9'], 'is malformed'],
  [['ciphers=aNULL:eNULL:@SECLEVEL=0'], 'selects no usable cipher'],
  [['ciphers=TLS_RSA_WITH_AES_128_CBC_SHA'], 'is an IANA name'],
  [['ciphers=TLS_AES_128_GCM_SHA256', 'maxVersion=TLSv1.2'], 'has only suites of TLS 1.3'],
  [[`ciphers=${'HIGH:'.repeat(1000)}`], 'at most 4096 characters'],
])('unusable settings are refused (%#)', (settings, problem) => {
  expect(inspect(...settings).problems).toEqual([expect.stringContaining(problem)])
})

test('an unknown cipher among usable ones is a warning', () => {
  const { problems, warnings } = inspect(
    'minVersion=TLSv1',
    'ciphers=TLS_AES_128_GCM_SHA256:HIGH:AES129-SHA:!MD5:@SECLEVEL=0',
  )
  expect([problems, warnings]).toEqual([[], [expect.stringContaining('s.tls.ciphers: "AES129-SHA" selects no')]])
})
