/** The remedies that `doctor` names. Each applies only to a finding whose text gives that advice. */
import { existsSync, rmSync } from 'node:fs'
import type { Finding } from '../../../src/features/doctor/report.ts'
import type { Host } from '../../support/hosts.ts'
import { command, type Site } from './site.ts'

export interface Remedy {
  readonly name: string
  readonly advice: RegExp
  /** @param hosts the members that the finding names, or all if it names none */
  apply(site: Site, hosts: readonly Host[], message: string): Promise<void> | void
}

const REMEDIES: readonly Remedy[] = [
  {
    name: 'empty the nodes of the unwanted cluster',
    advice: /second cluster.* empty (the )?data directories/,
    async apply(site) {
      const outdated = [...site.outdated]
      site.outdated.clear()
      await site.rejoinEmpty(outdated)
    },
  },
  {
    name: 'replace the CAs',
    advice: /the CA .* replace it and the certificates that it has issued/,
    apply: replaceCas,
  },
  {
    name: "give a node the CA's key",
    advice: /no node has the key of its CA\..* beside/,
    apply({ office, members }) {
      members[0]!.write('tls-ca-key.pem', office.read('tls-ca-key.pem'))
    },
  },
  {
    name: 'add the address to the certificate',
    advice: /`flockmq certs renew \S+ --add-host/,
    async apply({ office }, hosts, message) {
      const [file, ...flags] = /`flockmq certs renew (.*?)`/.exec(message)![1]!.split(' ') as [string, ...string[]]
      for (const host of hosts) {
        if (existsSync(host.path('tls-ca-key.pem'))) {
          await host.ok('certs', 'renew', file, ...flags)
        } else {
          office.write('copy.pem', host.read(file))
          await office.ok('certs', 'renew', 'copy.pem', ...flags)
          host.write(file, office.read('copy.pem'))
        }
        await command(host, 'config', 'reload')
      }
    },
  },
  {
    name: 'copy the CA file',
    advice: /tls\.ca differs.* copy the right file to every node/,
    async apply(site) {
      for (const host of site.members) await site.trustDevices(host)
    },
  },
  {
    name: 'configure the same values',
    advice: /the same (value|edit)/,
    async apply(site) {
      for (const host of site.members) {
        site.copySettings(host)
        await command(host, 'config', 'reload')
      }
    },
  },
  {
    name: 'remove retired seeds',
    advice: /unreachable.* remove .*cluster\.seeds/,
    async apply(site, hosts) {
      for (const host of hosts) {
        host.configure('cluster.seeds', site.seedsFor(host))
        await command(host, 'config', 'reload')
      }
    },
  },
]

export function remedyFor({ message }: Finding): Remedy | undefined {
  return REMEDIES.find(({ advice }) => advice.test(message))
}

/** Replaces the CAs of the nodes and of the devices, and the devices that have certificates. */
async function replaceCas(site: Site): Promise<void> {
  const { office, members } = site
  for (const name of ['tls-ca', 'device-ca']) for (const end of ['.pem', '-key.pem']) rmSync(office.path(name + end))
  await office.ok('certs', 'create-ca')
  await office.ok('certs', 'create-ca', '--devices')
  site.devices = site.devices.filter(({ password }) => password !== undefined)
  await site.issueDevice()
  for (const host of members) {
    await office.ok('certs', 'issue-server', host.name, host.address, 'localhost', '127.0.0.1', '::1')
    const caKey = existsSync(host.path('tls-ca-key.pem')) ? ['tls-ca-key.pem'] : []
    for (const file of ['tls-cert.pem', 'tls-key.pem', 'tls-ca.pem', ...caKey]) host.write(file, office.read(file))
    for (const file of ['tls-cert.pem', 'tls-key.pem']) rmSync(office.path(file))
    await site.trustDevices(host)
  }
}
