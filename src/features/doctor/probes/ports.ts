/** Probes the gossip and RPC ports of a node's members and seeds. */

import { isIP } from 'node:net'
import { isLoopback } from '../../../base/net/loopback.ts'
import { resolveHost } from '../../../base/net/resolve-host.ts'
import { systemClock, within } from '../../../base/time/clock.ts'
import type { Member } from '../../../cluster/member-list.ts'
import { rpcAddressOf } from '../../../cluster/member-metadata.ts'
import type { Address } from '../../../cluster/underlay/index.ts'
import { addressOf, endpointOf, parseEndpoint } from '../../../cluster/underlay/shell/addresses.ts'
import { lookupSeeds } from '../../../cluster/underlay/shell/dns.ts'
import type { GossipProbe } from '../../../cluster/underlay/shell/probe.ts'
import { describeLoopback, describeProbe, responderName } from '../../../cluster/underlay/shell/probe-text.ts'
import type { Config } from '../../../config/index.ts'
import type { NodeId } from '../../../domain/ids.ts'
import type { PortCheck } from '../../../rpc/generated/doctor.ts'
import type { ProbeResult } from '../../../rpc/grpc/probe.ts'
import { localIps } from './machine.ts'

const LOOKUP_MS_MAX = 2_000
/** Maximum targets that are probed at a time. */
const PARALLEL_MAX = 32
/** No further target is begun after this time. It passes only if more than {@link PARALLEL_MAX} targets are silent. */
const BEGIN_MS_MAX = 3_000

/** A member, or a seed, whose id is empty. */
interface Target extends Pick<Member, 'name' | 'address' | 'rpc'> {
  id: string
  seedName?: string | undefined
}

export interface PortOptions {
  cluster: Pick<Config['cluster'], 'name' | 'host' | 'port' | 'advertise' | 'seeds'>
  clusterId: string | null
  members: readonly Target[]
  /** A seed at one of these addresses is not probed as a seed. */
  knownAddresses: readonly string[]
  /** The nodes that this one has met, including retired ones. They give the seeds their names. */
  addressBook: readonly Pick<Member, 'name' | 'address'>[]
  probeGossip(address: Address): Promise<GossipProbe>
  probeRpc(address: string, id?: NodeId): Promise<ProbeResult>
}

type Result = Pick<PortCheck, 'outcome' | 'cause' | 'message'>

const OK: Result = { outcome: 'ok', cause: '', message: '' }

/** Returns the other nodes that should be running, and then their live workers, which have ports of their own. */
export function memberTargets(members: readonly Member[]): Target[] {
  const own = members.find(({ self }) => self)?.id
  const others = members.filter(
    ({ self, state, stopped, address }) => !self && !stopped && state !== 'left' && address !== '',
  )
  const workers = others.filter(({ parent, state }) => parent !== undefined && parent !== own && state === 'alive')
  // A node that has lost its disk returns with a new id at its old address.
  const inUse = new Set(members.filter(({ state }) => state === 'alive').map(({ address }) => address))
  const nodes = others.filter(
    ({ parent, state, address }) => parent === undefined && (state !== 'dead' || !inUse.has(address)),
  )
  return [...nodes, ...workers]
}

/** Takes at most 17 s: the lookup, {@link BEGIN_MS_MAX}, and two attempts of a gossip probe of 2 s and an RPC probe of 4 s. */
export async function checkPorts(options: PortOptions): Promise<PortCheck[]> {
  const { seeds, unresolved } = await findSeeds(options)
  const targets = [...options.members, ...seeds]
  const pending = targets.entries()
  const results: PortCheck[][] = []
  const endMs = systemClock.monotonic() + BEGIN_MS_MAX
  const work = async () => {
    for (const [index, target] of pending) {
      if (index >= PARALLEL_MAX && systemClock.monotonic() > endMs) return
      const checks = await checkTarget(target, options)
      // A busy node can miss one probe.
      results[index] = checks.every(({ outcome }) => outcome === 'ok') ? checks : await checkTarget(target, options)
    }
  }
  await Promise.all(Array.from({ length: PARALLEL_MAX }, work))
  return [...results.flat(), ...unresolved]
}

async function findSeeds({
  cluster,
  knownAddresses,
  addressBook,
}: PortOptions): Promise<{ seeds: Target[]; unresolved: PortCheck[] }> {
  const endpoints = cluster.seeds.flatMap((seed) => parseEndpoint(seed, cluster.port) ?? [])
  const hostNames = new Map<string, string>()
  const resolve = async (name: string) => {
    const ips = (await within(systemClock, LOOKUP_MS_MAX, resolveHost(name))) ?? []
    if (isIP(name) === 0) for (const ip of ips) hostNames.set(ip, name)
    return ips
  }
  const nameAt = (address: Address) =>
    addressBook.find((node) => node.address === address)?.name ?? hostNames.get(endpointOf(address).host)
  const { addresses, missing } = await lookupSeeds(endpoints, cluster.host.includes(':') ? '::' : '0.0.0.0', resolve)
  const advertised = parseEndpoint(cluster.advertise ?? '', cluster.port)
  const known = [...knownAddresses, advertised && addressOf(advertised.host, advertised.port)]
  const isOwn = (address: Address) => isLocal(address) && endpointOf(address).port === cluster.port
  const others = addresses.filter((address) => !known.includes(address) && !isOwn(address))
  return {
    seeds: others.map((address) => ({ id: '', name: address, seedName: nameAt(address), address, rpc: null })),
    unresolved: missing.map((name) => {
      const message = `Seed ${name} has no address that cluster.host can reach: check DNS and cluster.seeds`
      return {
        id: '',
        to: name,
        seedName: '',
        port: 'gossip-tcp',
        address: name,
        outcome: 'unreachable',
        cause: 'dns',
        message,
      }
    }),
  }
}

function isLocal(address: Address): boolean {
  const { host } = endpointOf(address)
  return isLoopback(host) || localIps().includes(host)
}

async function checkTarget(target: Target, options: PortOptions): Promise<PortCheck[]> {
  const { id, name: to, address, rpc } = target
  const checkRpc = async (at: string | null): Promise<PortCheck[]> => {
    if (at === null) return []
    const result = rpcResult(await options.probeRpc(at, id === '' ? undefined : (id as NodeId)))
    return [{ id, to, seedName: '', port: 'rpc', address: at, ...result }]
  }
  const [probe, ofRpc] = await Promise.all([options.probeGossip(address as Address), checkRpc(rpc)])
  const [udp, tcp] = gossipResults(probe, target, options)
  // A seed's RPC address is known only from its response.
  const record = rpc === null && tcp === OK ? probe.responder?.record : null
  const seedName = id === '' ? (responderName(probe) ?? target.seedName ?? '') : ''
  return [
    { id, to, seedName, port: 'gossip-udp', address, ...udp },
    { id, to, seedName, port: 'gossip-tcp', address, ...tcp },
    ...(record ? await checkRpc(rpcAddressOf(record)) : ofRpc),
  ]
}

function gossipResults(probe: GossipProbe, target: Target, { cluster, clusterId }: PortOptions): [Result, Result] {
  const { address, udp, tcp, responder } = probe
  const member = target.id === '' ? undefined : target
  const described = describeProbe(probe, { clusterName: cluster.name, member }) ?? ''
  const rejected = (cause: string, message = described): [Result, Result] => {
    const result = { outcome: 'rejected', cause, message }
    return [result, result]
  }
  const own = parseEndpoint(cluster.advertise ?? '', 1)?.host ?? ''
  if ((isLoopback(cluster.host) || isLoopback(own)) && !isLocal(address)) {
    const [setting, host] = isLoopback(cluster.host)
      ? (['cluster.host', cluster.host] as const)
      : (['cluster.advertise', own] as const)
    return rejected('loopback', describeLoopback(setting, addressOf(host, cluster.port), address))
  }
  if (tcp.endsWith('-secret')) return rejected('secret')
  if (responder !== null) {
    if (responder.clusterName !== cluster.name) return rejected('cluster-name')
    if (clusterId !== null && responder.clusterId !== '' && responder.clusterId !== clusterId) {
      const remedy =
        'back up the unwanted one, stop all its nodes, and start them with empty data directories and a seed in the other. To keep both, correct cluster.seeds'
      const name = responderName(probe)
      const subject = name === null ? 'The node' : `Node ${name}`
      return rejected('other-cluster', `${subject} at ${address} is in a second cluster of the same name: ${remedy}`)
    }
    if (member !== undefined && responder.id !== member.id) return rejected('other-node')
  }
  const resultOf = (cause: string) => (cause === 'ok' ? OK : { outcome: 'unreachable', cause, message: described })
  return [resultOf(udp), resultOf(tcp)]
}

function rpcResult({ outcome: cause, message }: ProbeResult): Result {
  if (cause === 'ok' || cause === 'unverified') return OK
  return { outcome: ['refused', 'unreachable', 'timeout'].includes(cause) ? 'unreachable' : 'rejected', cause, message }
}
