import { lookup } from 'node:dns/promises'
import { basename, dirname, resolve } from 'node:path'
import { apiRequestTo } from '../../command/api-client.ts'
import type { FlagsOf } from '../../command/commander.ts'
import { CommandError, EXIT, usageError } from '../../command/exit.ts'
import { configFileOf, loadFlags } from '../../command/load-config.ts'
import { show } from '../../command/output.ts'
import { printWarnings } from '../../command/report-error.ts'
import { targetOf } from '../../command/target.ts'
import { createFiles } from '../../command/write-files.ts'
import { literal } from '../init/config-text.ts'
import { checkedHost, ownAddresses, shellWord } from '../init/init.ts'
import { onlyWildcard } from '../init/wildcard.ts'
import type { declareInvite } from './declaration.ts'
import { encodeInvitation, INVITATION_BYTES_MAX } from './invitation.ts'
import { addOwnSeeds } from './own-seeds.ts'
import { planInvitation, planOwnSeeds } from './plan.ts'

type InviteFlags = FlagsOf<typeof declareInvite>

/** Writes the file from which a new node joins the cluster of the node on this machine. */
export async function invite(given: string, flags: InviteFlags): Promise<number> {
  const host = checkedHost('host', given)
  const tlsNames = (flags.tlsName ?? []).map((name) => checkedHost('--tls-name', name))
  if (flags.key !== undefined && flags.cert === undefined) throw usageError('--key needs --cert')
  const loaded = loadFlags(flags)
  // Naming the data directory overrides FLOCKMQ_API_URL, which may select a node with other files.
  const target = targetOf(Object.assign({ data: literal(loaded.config.node.data) }, flags))
  const { cluster, members } = await apiRequestTo(target, 'GET /members', { to: 'list the members' })
  if (cluster.id === null) throw new CommandError(EXIT.failed, 'This node is in no cluster yet: see `flockmq status`')
  const running = await apiRequestTo(target, 'GET /config', { to: 'read the configuration' })
  const portOffset = flags.local ?? null
  const resolved = portOffset === null ? await lookup(host, { all: true }).catch(() => []) : []
  const inviter = { loaded, running, members, addresses: ownAddresses() }
  const invitee = { host, addresses: resolved.map(({ address }) => address), tlsNames, portOffset }
  const { invitation, warnings } = await planInvitation(inviter, invitee, flags)
  const lacking = await planOwnSeeds(inviter, invitee)
  if (loaded.config.cluster.host === '0.0.0.0' && onlyWildcard(resolved.map(({ address }) => address)) === '::') {
    warnings.push(
      `${host} resolves only to IPv6, but this node listens on IPv4. If that host has no IPv4, set cluster.advertise to an IPv6 address on every node, restart them, and invite it again`,
    )
  }
  const text = encodeInvitation(invitation)
  if (text.length > INVITATION_BYTES_MAX) {
    throw usageError(
      `With the files that the configuration names, the invitation exceeds ${INVITATION_BYTES_MAX} bytes`,
    )
  }
  const file = resolve(flags.out ?? `${host.replaceAll(':', '-')}.invite`)
  createFiles(dirname(file), [{ name: basename(file), text }], 'delete it, or choose another file with --out')
  const configFile = configFileOf(flags)
  const failure = addOwnSeeds(configFile, running.sources['cluster.seeds'] ?? 'default', lacking)
  if (failure !== null) warnings.push(failure)
  const addedSeeds = failure === null ? lacking : []
  const { seeds, isLocal } = invitation
  const start = `flockmq start --join ${shellWord(isLocal ? file : basename(file))}`
  if (!flags.json) printWarnings(warnings)
  return show(flags, { file, seeds, addedSeeds, start, warnings }, () =>
    [
      `created   ${file}   (holds the cluster's secrets: keep it private)`,
      `seeds     ${seeds.join(', ')}`,
      ...(addedSeeds.length > 0
        ? [`updated   ${configFile}   (added to cluster.seeds: ${addedSeeds.join(', ')})`]
        : []),
      isLocal ? 'Start the node:' : `Copy it to ${host} securely, as with scp, and start the node there:`,
      `  ${start}\n`,
    ].join('\n'),
  )
}
