import { execFileSync } from 'node:child_process'
import { connectAsync } from 'mqtt'
import { describe, expect, test } from 'vitest'
import { type Host, Hosts, tutorialCluster, usingHosts } from '../../support/hosts.ts'
import { until } from '../../support/wait.ts'

async function publishAt({ mqttUrl }: Host, password: string, ca: string): Promise<void> {
  const client = await connectAsync(mqttUrl, { username: 'admin', password, ca, reconnectPeriod: 0 })
  await client.publishAsync('hello', 'world', { qos: 1 })
  await client.endAsync()
}

describe.skipIf(Hosts.unavailableReason())('invited hosts', { tags: 'long' }, () => {
  test('with only IPv6 serve clients, and one decommissions itself', () =>
    usingHosts(
      async (hosts) => {
        const { nodes, password, ca } = await tutorialCluster(hosts)
        for (const host of nodes) await publishAt(host, password, ca)
        await until(async () => expect(await nodes[1].ok('doctor')).not.toMatch(/certificate|network|replicas/))
        expect(await nodes[2].run('decommission', 'gamma', '--yes')).toMatchObject({
          code: 0,
          stdout: expect.stringContaining('gamma is decommissioned'),
          stderr: '',
        })
      },
      { ipv6Only: true },
    ))

  test('with only IPv4 join a node that listens on both families, whose certificate doctor helps to complete', () =>
    usingHosts(async ({ all, network }) => {
      const [first, second] = all as [Host, Host]
      const { password } = JSON.parse(await first.ok('init', '--tls', '--json'))
      for (const section of ['cluster', 'api', 'mqtt.listeners.tls']) first.configure(`${section}.host`, '::')
      first.renumber()
      const [program, ...inHost] = network.prefix(first.index)
      execFileSync(program!, [...inHost, 'ip', 'address', 'add', 'fd87::1/128', 'dev', 'lo'])
      await first.boot()
      await first.ready()
      const found = await first.ok('doctor')
      expect(found).toContain(`the certificate lacks ${first.address}, fd87::1`)
      await first.ok(.../`flockmq (certs renew .*?)`/.exec(found)![1]!.split(' '))
      await second.join(first)
      await second.ready()
      expect(second.read('flockmq.yml')).not.toMatch(/host: "?::/)
      await until(async () => expect(await first.ok('doctor')).not.toContain('certificate'))
      for (const host of [first, second]) await publishAt(host, password, first.read('tls-ca.pem'))
    }))
})
