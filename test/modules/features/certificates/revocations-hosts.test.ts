/** Revocation and the comparison of trust on the tutorial's cluster. */
import { describe, expect, test } from 'vitest'
import { type Host, Hosts, tutorialCluster, usingHosts } from '../../../support/hosts.ts'
import { until } from '../../../support/wait.ts'

const DEVICE = ['--ca', 'tls-ca.pem', '--cert', 'sensor.pem', '--key', 'sensor-key.pem']

async function trustDevices(first: Host): Promise<void> {
  await first.ok('certs', 'create-ca', '--devices')
  await first.ok('certs', 'issue-device', 'acme/sensor')
  const tls = { ca: 'device-ca.pem', requireClientCert: true, userFromCert: 'cn', tenantFromCert: 'o' }
  for (const [key, value] of Object.entries(tls)) first.configure(`mqtt.listeners.tls.tls.${key}`, value)
}

describe.skipIf(Hosts.unavailableReason())('three hosts', { tags: 'long', timeout: 400_000 }, () => {
  test('keep a revoked device out after a power cut and a restore, and report a differing CA file', () =>
    usingHosts(async (hosts) => {
      const { nodes } = await tutorialCluster(hosts, trustDevices)
      const [first, second] = nodes
      const publish = ({ mqttUrl }: Host) => first.run('pub', '--url', mqttUrl, ...DEVICE, '-t', 'a', '-m', 'b')
      const expectOut = async (host: Host) => expect((await publish(host)).stderr).toMatch(/not authorized/i)
      await first.ok('roles', 'set', 'sensor', 'allow publish a', '--tenant', 'acme')
      await first.ok('users', 'add', 'acme/sensor', '--no-password', '--role', 'sensor')
      expect(await publish(second)).toMatchObject({ code: 0 })
      expect(await first.run('bans', 'add', 'certificate', 'sensor.pem')).toMatchObject({ code: 2 })
      await first.ok('certs', 'revoke', 'sensor.pem')
      await first.ok('certs', 'renew', 'sensor.pem')
      await first.ok('backup', 'all.backup')
      expect(await second.ok('status')).not.toContain('differs')

      const ca = first.read('device-ca.pem')
      first.write('device-ca.pem', ca + first.read('tls-ca.pem'))
      await second.status(/differs +The content of mqtt.listeners.tls.tls.ca differs/)
      expect((await second.run('doctor')).code).not.toBe(0)
      first.write('device-ca.pem', ca)
      await first.ok('config', 'reload')
      await until(async () => expect(await second.ok('status')).not.toContain('differs'))

      for (const step of ['powerOff', 'boot', 'ready'] as const) await Promise.all(nodes.map((host) => host[step]()))
      for (const host of nodes) await expectOut(host)

      for (const host of nodes) await host.powerOff()
      await first.wipe()
      await first.boot('--set', 'node.awaitRestore=true')
      await first.ok('restore', 'all.backup')
      await first.ready()
      await expectOut(first)
      await first.ok('certs', 'unrevoke', 'sensor.pem')
      expect(await publish(first)).toMatchObject({ code: 0 })
    }))
})
