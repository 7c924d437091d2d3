/** Builds an invitation from the configuration and the state of a running node. */
import { isIP, isIPv4 } from 'node:net'
import { isLoopback } from '../../base/net/loopback.ts'
import { addressOf, isWildcard, parseEndpoint } from '../../cluster/underlay/shell/addresses.ts'
import { usageError } from '../../command/exit.ts'
import type { Config, LoadedConfig } from '../../config/index.ts'
import { literal } from '../init/config-text.ts'
import { Attachments } from './attachments.ts'
import { attachCertificates, type CertificateFlags } from './certificates.ts'
import { type Invitation, OWN_NAMES, pathInDirectory } from './invitation.ts'
import { byName, type SeedName } from './seed-names.ts'
import { deriveSettings, differingKeys } from './settings.ts'

export interface Inviter {
  /** The configuration as this command reads it. */
  loaded: LoadedConfig
  /** The configuration in effect, with its secrets masked. */
  running: { config: object; sources: Record<string, unknown> }
  members: readonly { name: string; state: string; address: string; self?: boolean }[]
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
  // The new node replaces a namesake, whose address would remain as an unreachable seed.
  const members = inviter.members.filter((member) => member.name !== name)
  const seeds = seedsOf({ ...inviter, members }, isLocal)
  const seedNames = isLocal ? [] : namesOf(inviter, seeds)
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
    invitation: { host, isLocal, seeds, seedNames, settings: derived.settings, files: attachments.files },
    warnings: [...warnings, ...certificates.warnings, ...derived.warnings],
  }
}

/** Returns the seeds that the inviter's own configuration lacks: the new node, and the other members. */
export async function planOwnSeeds(inviter: Inviter, { host, portOffset }: Invitee): Promise<string[]> {
  const { loaded, running, members } = inviter
  const { cluster } = loaded.config
  const isSet = (key: string) => loaded.origins.get(key) === '--set'
  const seedOf = (text: string, port: number) => {
    const at = parseEndpoint(text, port)
    return at === null ? [] : [isIP(at.host) === 0 ? `${at.host}:${at.port}` : addressOf(at.host, at.port)]
  }
  // A loopback seed would make a node that listens on all addresses advertise a loopback address.
  const machine = portOffset === null ? host : parseEndpoint(members.find(({ self }) => self)!.address, 1)!.host
  const port = cluster.port + (isSet('cluster.port') ? 0 : (portOffset ?? 0))
  const invited = cluster.port === 0 ? [] : seedOf((isSet('cluster.advertise') && cluster.advertise) || machine, port)
  const present = cluster.seeds.flatMap((seed) => seedOf(seed, (running.config as Config).cluster.port))
  const peers = members.flatMap(({ self, state, address }) =>
    self || state !== 'alive' || present.includes(address) ? [] : address,
  )
  const named = await byName(peers, portOffset === null ? namesOf(inviter, peers) : [])
  const lacking = [...new Set([...invited, ...named])].filter((seed) => !present.includes(seed))
  return lacking.slice(0, Math.max(0, SEEDS_MAX - present.length))
}

/** A seed that no member advertises is another address of this machine. */
function namesOf({ members, running }: Inviter, seeds: readonly string[]): SeedName[] {
  const current = members.filter(({ state }) => state !== 'left')
  const unlisted = seeds.filter((seed) => !current.some(({ address }) => address === seed))
  const advertised = parseEndpoint((running.config as Config).cluster.advertise ?? '', 1)?.host
  return current.map(({ name, address, self }) => ({
    name: self && advertised !== undefined && isIP(advertised) === 0 ? advertised : name,
    addresses: self ? [address, ...unlisted] : [address],
  }))
}

/** Throws if a running node has the new one's name or address. Returns a warning if a dead one has its name. */
function checkVacancy({ loaded, members, addresses: own }: Inviter, invitee: Invitee, name: string): string[] {
  const { host, addresses, portOffset } = invitee
  const isRunning = ({ state }: { state: string }) => state === 'alive' || state === 'suspect'
  const namesakes = members.filter((member) => member.name.toLowerCase() === name.toLowerCase())
  if (namesakes.some(isRunning))
    throw usageError(
      `The cluster already has a node named ${name}: choose another name. To replace it, stop it and wait until \`flockmq members\` shows that it is down`,
    )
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
