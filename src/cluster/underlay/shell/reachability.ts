import type { Logger } from '../../../base/logging.ts'
import { BackgroundTask } from '../../../base/scheduling/background-task.ts'
import type { Clock } from '../../../base/time/clock.ts'
import type { NodeId } from '../../../domain/ids.ts'
import type { Address, MemberRecord, Underlay, UnderlayMember } from '../core/index.ts'
import type { AddressResolver } from './address-resolver.ts'
import type { GossipProbe } from './probe.ts'
import { describeLoopback, describeProbe, describeUnreached } from './probe-text.ts'

const ROUND_MS = 1_000
/** Maximum number of seeds, and of members, that one round checks. */
const CHECKS_MAX = 8
/** Interval between checks of a working path. It grows with the cluster, to CHECKS_MAX checks per interval. */
const RECHECK_MS = 60_000
/** A member that is marked dead counts as running for this long after its last datagram. */
const RUNNING_MS = 30_000
/** How long a member has to correct its address before its fault is reported. */
const GRACE_MS = 5_000
/** Maximum number of faults that are reported at one time. */
const FAULTS_MAX = 8

export interface ReachabilityOptions {
  core: Pick<Underlay, 'self' | 'cluster' | 'seeds' | 'members' | 'lastDatagram'>
  resolver: Pick<AddressResolver, 'isLocal' | 'alternativeFor' | 'loopbackSetting' | 'missing'>
  probe(address: Address): Promise<GossipProbe>
  isReachedBy(peer: Address, address: Address): Promise<boolean | null>
  /** Advertises and remembers an address at which a member on another host has reached this node. */
  keep(address: Address): void
  clusterName: string
  clock: Clock
  log: Logger
}

/** What is known about the network between this node and one member. */
interface Path {
  /** The member's process and the addresses of both ends. The path is checked again when they change. */
  key: string
  dueMs: number
  /** When the first of the current series of failed checks ended. */
  failedMs: number | null
  /** True if the member has replied that it does not reach this node's address. */
  isUnreached: boolean
  faults: string[]
}

/**
 * Checks the paths to the seeds and to the members on other hosts, reports their faults, and corrects this node's
 * address if that was only a guess. A member that is merely down is not reported.
 *
 * The address changes only to another one of this host's own, so never to that of a NAT or a load balancer. A member
 * that never reached the old address must reach the new one, as must all that did. The set of members that reach this
 * node thus only grows, and the address cannot flap.
 */
export class Reachability {
  /** The current faults, as sentences for an operator. */
  faults: readonly string[] = []
  readonly #options: ReachabilityOptions
  #paths = new Map<NodeId, Path>()
  /** The members on other hosts that have reached this node, each with the address that it reached. */
  readonly #reachedBy = new Map<NodeId, Address>()
  #lastSeedFaults: readonly string[] = []
  readonly #rounds: BackgroundTask

  constructor(options: ReachabilityOptions) {
    this.#options = options
    this.#rounds = new BackgroundTask(options.clock, () => this.#round())
    this.#rounds.wake(ROUND_MS)
  }

  stop(): void {
    this.#rounds.stop()
  }

  async #round(): Promise<number | null> {
    const { core, resolver, clock, log } = this.#options
    const members = core.members().filter(({ state }) => state !== 'left')
    const ids = new Set(members.map(({ id }) => id))
    for (const [id, address] of this.#reachedBy)
      if (!ids.has(id) || !resolver.isLocal(address)) this.#reachedBy.delete(id)
    const running = members.filter((member) => this.#isRunning(member))
    this.#paths = new Map(running.map((member) => [member.id, this.#pathTo(member)]))
    const dueMs = ({ id }: UnderlayMember) => this.#paths.get(id)!.dueMs
    const due = running.filter((member) => dueMs(member) <= clock.monotonic()).sort((a, b) => dueMs(a) - dueMs(b))
    const checked = due.slice(0, CHECKS_MAX)
    const [seedFaults] = await Promise.all([this.#checkSeeds(running), ...checked.map((it) => this.#checkMember(it))])
    await this.#correctAddress(checked, members)
    if (this.#rounds.isStopped) return null
    const faults = [...seedFaults, ...[...this.#paths.values()].flatMap((path) => path.faults)].slice(0, FAULTS_MAX)
    for (const fault of faults) if (!this.faults.includes(fault)) log.warn({}, fault)
    if (faults.length === 0 && this.faults.length > 0) log.info({}, 'The reported network faults have ended')
    this.faults = faults
    return ROUND_MS
  }

  #isRunning({ id, state, stopped }: UnderlayMember): boolean {
    const { core, clock } = this.#options
    if (state !== 'dead') return true
    const last = core.lastDatagram(id)
    return stopped !== true && last !== null && clock.monotonic() - last.atMs < RUNNING_MS
  }

  #pathTo(member: UnderlayMember): Path {
    const { id, generation, address } = member
    const key = `${generation} ${address} ${this.#isRemote(member)} ${this.#options.core.self.address}`
    const known = this.#paths.get(id)
    return known?.key === key ? known : { key, dueMs: 0, failedMs: null, isUnreached: false, faults: [] }
  }

  /** Returns where a member's datagrams come from. Replies reach it there even if it advertises a wrong address. */
  #sourceOf({ id, address }: MemberRecord): Address {
    return this.#options.core.lastDatagram(id)?.from ?? address
  }

  #isRemote(member: UnderlayMember): boolean {
    return !this.#options.resolver.isLocal(this.#sourceOf(member))
  }

  /** Returns why the seeds do not lead to a member on another host. A probe's fault counts once it has repeated. */
  async #checkSeeds(running: readonly UnderlayMember[]): Promise<string[]> {
    const { core, resolver } = this.#options
    const before = this.#lastSeedFaults
    this.#lastSeedFaults = []
    if (running.some((member) => this.#isRemote(member))) return []
    const { cluster, self } = core
    const remote = core.seeds.filter((seed) => !resolver.isLocal(seed))
    const setting = resolver.loopbackSetting(self.address)
    if (setting !== null && remote.length > 0) return [describeLoopback(setting, self.address, remote[0]!)]
    const seeds = (cluster === null ? core.seeds : remote).filter((seed) => seed !== self.address).sort()
    const found = await Promise.all(seeds.slice(0, CHECKS_MAX).map((seed) => this.#checkSeed(seed)))
    if (core.cluster?.id !== cluster?.id) return []
    for (const name of cluster === null ? resolver.missing : [])
      found.push(`Seed "${name}" (cluster.seeds) does not resolve to an address of the family of cluster.host`)
    this.#lastSeedFaults = found.filter((fault) => fault !== null)
    return this.#lastSeedFaults.filter((fault) => before.includes(fault))
  }

  async #checkSeed(seed: Address): Promise<string | null> {
    const { core, clusterName } = this.#options
    const probe = await this.#options.probe(seed)
    // A member does not need its seeds to be running.
    if (!showsNode(probe) && core.cluster !== null) return null
    const fault = describeProbe(probe, { clusterName })
    const record = probe.responder?.record ?? null
    if (fault !== null || record === null || record.address === seed || record.id === core.self.id) return fault
    return this.#describe(await this.#options.probe(record.address), record)
  }

  async #checkMember(member: UnderlayMember): Promise<void> {
    const { core, clock } = this.#options
    const path = this.#paths.get(member.id)!
    path.dueMs = clock.monotonic() + RECHECK_MS * Math.max(1, this.#paths.size / CHECKS_MAX)
    if (!this.#isRemote(member)) return
    const own = core.self.address
    const last = core.lastDatagram(member.id)
    const [probe, isReached] = await Promise.all([
      this.#options.probe(member.address),
      this.#options.isReachedBy(this.#sourceOf(member), own),
    ])
    if (isReached === true && !this.#rounds.isStopped && own === core.self.address) {
      this.#reachedBy.set(member.id, own)
      this.#options.keep(own)
    }
    const fault = this.#describe(probe, member)
    const { failedMs, isUnreached: wasUnreached } = path
    path.isUnreached = isReached === false
    path.failedMs = fault === null ? null : (failedMs ?? clock.monotonic())
    path.faults = path.isUnreached && wasUnreached ? [describeUnreached(nameOf(member), own, isWorker(core.self))] : []
    if (fault !== null || isReached !== true) path.dueMs = clock.monotonic()
    // A member that accepts the connection and stays silent is slow, which is not the network's fault.
    if (fault === null || failedMs === null || probe.tcp === 'silent' || clock.monotonic() - failedMs < GRACE_MS) return
    if (probe.responder?.id === member.id || (last !== null && last.atMs > failedMs)) path.faults.push(fault)
  }

  /** Tries the address from which this node sends to a member that does not reach it. */
  async #correctAddress(checked: readonly UnderlayMember[], members: readonly UnderlayMember[]): Promise<void> {
    const { core, resolver, log } = this.#options
    const isUnreached = ({ id }: UnderlayMember) => !this.#reachedBy.has(id) && this.#paths.get(id)?.isUnreached
    // A running member that has not reported a failure may depend on the current address.
    const mayDepend = (it: UnderlayMember) =>
      this.#reachedBy.has(it.id) || (this.#paths.has(it.id) && !isUnreached(it) && this.#isRemote(it))
    const previous = core.self.address
    const tried = new Set([previous])
    for (const member of checked.filter(isUnreached)) {
      const address = await resolver.alternativeFor(this.#sourceOf(member))
      if (address === null || tried.has(address)) continue
      tried.add(address)
      const witnesses = [member, ...members.filter(mayDepend)]
      const replies = await Promise.all(witnesses.map((it) => this.#options.isReachedBy(this.#sourceOf(it), address)))
      if (this.#rounds.isStopped || !replies.every((isReached) => isReached === true)) continue
      for (const { id } of witnesses) this.#reachedBy.set(id, address)
      log.info({ address, previous }, `Advertising ${address}: node ${nameOf(member)} does not reach ${previous}`)
      this.#paths.clear()
      return this.#options.keep(address)
    }
  }

  #describe(probe: GossipProbe, record: MemberRecord): string | null {
    const { clusterName } = this.#options
    return describeProbe(probe, {
      clusterName,
      member: { id: record.id, name: nameOf(record), isWorker: isWorker(record) },
    })
  }
}

/** True if a probe proves that a node runs at the address. */
function showsNode({ responder, tcp }: GossipProbe): boolean {
  return responder !== null || tcp.endsWith('-secret')
}

function nameOf({ id, metadata }: MemberRecord): string {
  return metadata.get('name') ?? id
}

function isWorker({ metadata }: MemberRecord): boolean {
  return metadata.has('parent')
}
