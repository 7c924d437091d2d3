import { join } from 'node:path'
import { describe, expect, test } from 'vitest'
import { parse } from 'yaml'
import { type Host, Hosts, tutorialCluster, usingHosts } from '../../support/hosts.ts'

const seedsOf = (host: Host) => parse(host.read('flockmq.yml')).cluster.seeds
const clusterOf = async (host: Host) => JSON.parse(await host.ok('members', '--json')).cluster.id
const boot = (...hosts: Host[]) => Promise.all(hosts.map((host) => host.boot()))
const whole = (host: Host) => host.status(/^ready(?!.*degraded).*tolerates +1/ms)
const retain = (host: Host, password: string) =>
  host.ok(...`pub --url mqtt://127.0.0.1:1883 -u admin --password=${password} -q 1 -r -t kept -m 1`.split(' '))

describe.skipIf(Hosts.unavailableReason())('a cluster that invite has made', { timeout: 600_000 }, () => {
  test('finds renumbered hosts, a rebuilt first host, and a node whose seed is retired', () =>
    usingHosts(async (hosts) => {
      let original = ''
      const { nodes } = await tutorialCluster(hosts, (first) => (original = first.read('flockmq.yml')))
      const [alpha, beta, gamma] = nodes
      const id = await clusterOf(alpha)
      expect(nodes.map(seedsOf)).toEqual([['beta:7946', 'gamma:7946'], ['alpha:7946'], ['alpha:7946', 'beta:7946']])
      expect(await alpha.ok('config', 'reload')).not.toContain('restart')

      // These are the seeds that release 0.5.0 leaves, so only the stored names lead to the new addresses.
      alpha.write('flockmq.yml', original)
      for (const host of [beta, gamma]) host.configure('cluster.seeds', [`${alpha.address}:7946`])
      await Promise.all(nodes.map((host) => host.powerOff()))
      for (const host of nodes) host.renumber()
      await boot(...nodes)
      await whole(alpha)

      for (const host of [alpha, beta]) {
        await host.wipe()
        host.renumber()
        await host.boot()
        await host.logged(/Joined cluster/)
        await whole(host)
        expect(await clusterOf(host)).toBe(id)
      }
    }))

  test('is replaced by a restore on its first host, which reports the old hosts until they are emptied', () =>
    usingHosts(async (hosts) => {
      const { nodes, password } = await tutorialCluster(hosts)
      const [alpha, beta, gamma] = nodes
      const backup = join(hosts.directory, 'cluster.backup')
      await retain(alpha, password)
      await alpha.ok('backup', backup)
      await Promise.all([alpha.wipe(), beta.powerOff(), gamma.powerOff()])
      alpha.renumber()
      await alpha.boot()
      await alpha.status(/Waiting for a member.*flockmq restore/)
      expect((await alpha.run('restore', backup, '--dry-run', '--timeout', '1')).stderr).toContain('does not found')
      expect(await alpha.ok('restore', backup)).toMatch(/retained messages +1/i)

      await alpha.stop()
      await boot(...nodes)
      await alpha.status(/Node (beta|gamma) at \S+ runs a second cluster/)
      await beta.status(/Node alpha at \S+ runs a second cluster/)
      for (const host of [alpha, beta]) {
        const { code, stdout } = await host.run('doctor')
        expect(stdout).toContain('second cluster')
        expect(code).not.toBe(0)
      }
      await retain(alpha, password)

      await Promise.all([beta.wipe(), gamma.wipe()])
      await boot(beta, gamma)
      expect(await whole(alpha)).not.toContain('second cluster')
    }))
})
