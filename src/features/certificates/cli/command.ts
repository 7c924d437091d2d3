import type { Command, Finish } from '../../../command/commander.ts'
import { addRevoke } from '../../bans/cli/revoke.ts'
import { declareCerts } from './declaration.ts'

/** Adds `flockmq certs`. The code that creates certificates is imported only when it runs. */
export function addCerts(program: Command, finish: Finish): void {
  const { certs, createCa, issueServer, issueDevice, renew } = declareCerts(program)
  const load = () => import('./run.ts')
  createCa.action(async (flags) => finish(await (await load()).createCa(flags)))
  issueServer.action(async (hosts, flags) => finish(await (await load()).createServerCertificate(hosts, flags)))
  issueDevice.action(async (user, flags) => finish(await (await load()).createDeviceCertificate(user, flags)))
  renew.action(async (files, flags) => finish(await (await load()).renewFiles(files, flags)))
  addRevoke(certs, finish)
}
