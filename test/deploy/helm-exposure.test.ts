/** A service outside Kubernetes carries no password in clear text, unless the values or an earlier chart ask for it. */
import { X509Certificate } from 'node:crypto'
import { afterAll, describe, expect, test } from 'vitest'
import { parse } from 'yaml'
import { type Document, removeWritten } from './examples.ts'
import { hasHelm, render } from './helm.ts'
import { upgradeOver } from './helm-upgrade.ts'

type Release = Map<string, Document>

const service = { type: 'LoadBalancer' }
const PLAIN = [1883, 8083]
const TLS = [8084, 8883]
const CERTIFICATE = 'Secret/flockmq-generated-tls'

const portsOf = (release: Release): number[] =>
  release
    .get('Service/flockmq')
    .spec.ports.map(({ port }: Document) => port)
    .sort()
const certificateOf = (release: Release, key: string) => new X509Certificate(atob(release.get(CERTIFICATE).data[key]))
const upgrade = (release: Release, values: object) => upgradeOver([...release.values()], values)

afterAll(removeWritten)

describe.skipIf(!hasHelm && !process.env.CI)('a chart without a certificate', () => {
  test('gives a new LoadBalancer only TLS, and keeps its CA in upgrades', async () => {
    const release = await render({ service })
    expect(portsOf(release)).toEqual(TLS)
    const { listeners } = parse(release.get('ConfigMap/flockmq').data['flockmq.yml']).mqtt
    for (const name of ['tcp', 'ws']) expect(listeners[name]).toMatchObject({ enabled: true, host: '127.0.0.1' })
    const { volumes } = release.get('StatefulSet/flockmq').spec.template.spec
    const items = ['tls.crt', 'tls.key'].map((key) => ({ key, path: key }))
    expect(volumes).toContainEqual({ name: 'tls', secret: { secretName: 'flockmq-generated-tls', items } })

    const same = await upgrade(release, { service })
    for (const key of [CERTIFICATE, 'StatefulSet/flockmq']) expect(same.get(key)).toEqual(release.get(key))

    const named = await upgrade(release, {
      service,
      tls: { hosts: ['mqtt.example', '192.0.2.1'], keepPlaintext: true },
    })
    const certificate = certificateOf(named, 'tls.crt')
    expect(certificate.verify(certificateOf(release, 'ca.crt').publicKey)).toBe(true)
    expect([certificate.checkHost('mqtt.example'), certificate.checkIP('192.0.2.1')]).toEqual([
      'mqtt.example',
      '192.0.2.1',
    ])
    expect(portsOf(named)).toEqual([...PLAIN, ...TLS])
  })

  test('keeps the plain text that an earlier chart has exposed', async () => {
    const earlier = await render({ service, tls: { keepPlaintext: true } })
    expect(portsOf(earlier)).toEqual(PLAIN)
    delete earlier.get('StatefulSet/flockmq').metadata.annotations['flockmq/tls-mode']
    const upgraded = await upgrade(earlier, { service })
    expect(portsOf(upgraded)).toEqual(PLAIN)
    expect(upgraded.get('StatefulSet/flockmq')).toEqual(earlier.get('StatefulSet/flockmq'))
  })

  test('closes plain text with its value, and refuses where it cannot tell', { tags: 'long' }, async () => {
    const nodePort = { service: { type: 'NodePort' } }
    expect(portsOf(await upgrade(await render({ ...nodePort, tls: { keepPlaintext: true } }), nodePort))).toEqual(TLS)
    await expect(upgrade(await render(), nodePort)).rejects.toThrow('would expose the listeners without TLS')
    await expect(render({ service, auth: { existingSecret: 'mine' } })).rejects.toThrow('tls.keepPlaintext=true')
    const own = { type: 'tls', host: '0.0.0.0', port: 9883, tls: { cert: '/own/cert', key: '/own/key' } }
    const release = await render({ service, config: { mqtt: { listeners: { own } } } })
    expect([portsOf(release), release.has(CERTIFICATE)]).toEqual([[9883], false])
  })
})
