/** Builds an invitation from the configuration and the state of a running node. */
import { isIP, isIPv4 } from 'node:net'
import { isLoopback } from '../../base/io/loopback.ts'
import { addressOf, isWildcard, parseEndpoint } from '../../cluster/underlay/shell/addresses.ts'
import type { Config, LoadedConfig } from '../../config/index.ts'
import { usageError } from '../exit.ts'
import { literal } from '../init/config-text.ts'
import { Attachments } from './attachments.ts'
import { attachCertificates, type CertificateFlags } from './certificates.ts'
import { type Invitation, OWN_NAMES, pathInDirectory } from './invitation.ts'
import { deriveSettings, differingKeys } from './settings.ts'

export interface Inviter {
  /** The configuration as this command reads it. */
  loaded: LoadedConfig
  /** The configuration in effect, with its secrets masked. */
  running: { config: object; sources: Record<string, unknown> }
  members: readonly { name: string; state: string; address: string }[]
  /** The IP addresses of its machine. */
  addresses: readonly string[]
}

export interface Invitee {
  host: string
  /** The IP addresses that `host` resolves to. */
  addresses: readonly string[]
  tlsNames: readonly string[]
  /** What to add to each port for a node on the inviter's machine. Null for another machine. */
  portOffset: number | null
}

const SEEDS_MAX = 16
const NAME_LENGTH_MAX = 64

export async function planInvitation(
  inviter: Inviter,
  invitee: Invitee,
  flags: CertificateFlags,
): Promise<{ invitation: Invitation; warnings: string[] }> {
  const { loaded, running } = inviter
  const { host, addresses, tlsNames, portOffset } = invitee
  const isLocal = portOffset !== null
  const differing = differingKeys(loaded, running)
  if (differing.length > 0) {
    throw usageError(
      `The node runs with other values of ${differing.join(', ')}.\n` +
        "Give this command the node's -c and environment variables, or those keys with --set. If you changed the file, restart the node first.",
    )
  }
  const { advertise } = loaded.config.cluster
  if (
    loaded.origins.get('cluster.advertise') === '--set' &&
    !isLocal &&
    advertise === (running.config as Config).cluster.advertise
  ) {
    throw usageError(`--set applies to the new node, but cluster.advertise=${advertise} is this node's address`)
  }
  const name = loaded.origins.get('node.name') === '--set' ? loaded.config.node.name : host.slice(0, NAME_LENGTH_MAX)
  const warnings = checkVacancy(inviter, invitee, name)
  const seeds = seedsOf(inviter, isLocal)
  const attachments = new Attachments()
  const hosts = [...new Set([host, ...addresses, ...tlsNames])]
  const certificates = await attachCertificates(loaded.config, hosts, flags, attachments)
  if (certificates.paths.size === 0) {
    if (tlsNames.length > 0 || flags.cert !== undefined) throw usageError('--tls-name and --cert need a node with TLS')
  } else if (!isLocal && !hosts.some((each) => isIP(each) !== 0)) {
    warnings.push(`${host} does not resolve here, so its certificate lacks its IP address: name that with --tls-name`)
  }
  const replaced = new Map<string, unknown>(certificates.paths)
    .set('node.name', literal(name))
    .set('node.data', pathInDirectory(OWN_NAMES.data))
  const derived = deriveSettings(loaded, { replaced, portOffset, attachments })
  return {
    invitation: { host, isLocal, seeds, settings: derived.settings, files: attachments.files },
    warnings: [...warnings, ...certificates.warnings, ...derived.warnings],
  }
}

/** Throws if a running node has the new one's name or address. Returns a warning if a dead one has its name. */
function checkVacancy({ loaded, members, addresses: own }: Inviter, invitee: Invitee, name: string): string[] {
  const { host, addresses, portOffset } = invitee
  const isRunning = ({ state }: { state: string }) => state === 'alive' || state === 'suspect'
  const namesakes = members.filter((member) => member.name.toLowerCase() === name.toLowerCase())
  if (namesakes.some(isRunning)) throw usageError(`The cluster already has a node named ${name}: choose another name`)
  if (portOffset === null && addresses.some(isLoopback)) {
    throw usageError(`${host} is this machine: for a second node here, pass --local 10`)
  }
  const port = loaded.config.cluster.port + (portOffset ?? 0)
  const wanted: string[] = (portOffset === null ? addresses : own).map((ip) => addressOf(ip, port))
  const holder = members.filter(isRunning).find(({ address }) => wanted.includes(address))
  if (holder !== undefined) {
    throw usageError(
      `Node ${holder.name} already listens at ${holder.address}: choose another host, or offset of --local`,
    )
  }
  if (namesakes.length === 0) return []
  return [`a node named ${name} is down: the new node will replace it permanently`]
}

/** Returns the members' addresses, and this machine's others: a node without peers may advertise the wrong one. */
function seedsOf({ running, members, addresses }: Inviter, isLocal: boolean): string[] {
  const { cluster, rpc } = running.config as Config
  const closed = Object.entries({ cluster, rpc }).find(([, { host }]) => isLoopback(host))?.[0]
  if (!isLocal && closed !== undefined) {
    const isSecured = cluster.secret.length > 0 || rpc.tls.cert !== null || cluster.insecure
    const secret = isSecured ? '' : ', with a "secret:" from `openssl rand -hex 32` under "cluster:"'
    throw usageError(
      `This node accepts only nodes on its own machine. In its configuration, put "host: 0.0.0.0" under "${closed}:"${secret}.\n` +
        'Then restart it, and repeat this command. For a second node on this machine, pass --local 10 instead.',
    )
  }
  const known = members
    .filter(({ state }) => state !== 'left')
    .toSorted((a, b) => Number(b.state === 'alive') - Number(a.state === 'alive'))
    .flatMap(({ address }) => parseEndpoint(address, cluster.port) ?? [])
  const isGuess = !isLocal && known.length === 1 && cluster.advertise === null && isWildcard(cluster.host)
  const others = isGuess ? addresses.filter((ip) => isIPv4(ip) || !isIPv4(cluster.host)) : []
  const seeds = [...known, ...others.map((host) => ({ host, port: known[0]!.port }))]
    .filter(({ host }) => isLocal || !isLoopback(host))
    .map(({ host, port }) => addressOf(host, port))
  if (seeds.length > 0) return [...new Set(seeds)].slice(0, SEEDS_MAX)
  throw usageError('This node has only loopback addresses: check its network, cluster.host and cluster.advertise')
}
