import { expect, test } from 'vitest'
import { fuzz } from '../../../faults/fuzz/fuzz.ts'
import { target } from '../../../faults/fuzz/targets/bifromq.ts'
import { fixture, fromBifromq, notesOf, problemsOf } from './convert.ts'

test('a BifroMQ 4 configuration is converted, and the other keys are listed', () => {
  const conversion = fromBifromq(fixture('standalone.yml'))
  expect(problemsOf(conversion)).toEqual([])
  expect(conversion.config).toMatchObject({
    node: { roles: ['mqtt', 'dist', 'inbox', 'api'] },
    cluster: {
      name: 'Plant',
      port: 8899,
      seeds: ['10.0.0.1:8899', '10.0.0.2:8899'],
      secretFile: '/new/cluster.secret',
    },
    mqtt: {
      listeners: {
        tcp: { enabled: true, host: '0.0.0.0', port: 1885 },
        ws: { enabled: false },
        tls: {
          enabled: true,
          port: 8883,
          tls: { cert: '/old/server.crt', ca: '/old/ca.crt', requireClientCert: true },
        },
      },
      limits: { packetBytesMax: 65_536 },
    },
    api: { host: '10.0.0.1', port: 9091, tokenFile: '/new/api.token' },
  })
  expect(conversion.config.plugins).toEqual({ auth: 'builtin' })
  expect(notesOf(conversion, 'unconverted')).toEqual(['authProviderFQN', 'mqttServiceConfig.server.maxDisconnPerSec'])
  expect(notesOf(conversion, 'unneeded')).toEqual(['mqttServiceConfig.server.workerELGThreads'])
})

test('a BifroMQ 3 configuration without an auth provider accepts everyone, and says so', () => {
  const conversion = fromBifromq(
    'bootstrap: true\nmqttServerConfig: { tcpListener: { port: 1999 } }\nclusterConfig:\n  host:',
  )
  expect(problemsOf(conversion)).toEqual([])
  expect(conversion.config.mqtt).toMatchObject({
    listeners: { tcp: { port: 1999 }, ws: { enabled: true, port: 8080 } },
  })
  expect(notesOf(conversion, 'permissive')).toContain('authProviderFQN')
})

test.each([
  ['', "not BifroMQ's standalone.yml"],
  ['mqtt: { listeners: { tcp: { port: 1 } } }', "not BifroMQ's standalone.yml"],
  ['clusterConfig:\n\tenv: a', 'standalone.yml:2: not valid YAML'],
  ['clusterConfig: { port: x }', 'clusterConfig.port: expected a whole number'],
  ['clusterConfig: &a { a: *a }', 'more than 16 levels'],
])('%j is refused with its cause', (text, message) => {
  expect(() => fromBifromq(text)).toThrow(message)
})

test('every mutated file gives a result or a clear error', async () => {
  const { accepted, rejected } = await fuzz(target, { seeds: 150 })
  expect(Math.min(accepted, rejected)).toBeGreaterThan(5)
})
