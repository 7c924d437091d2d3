import type { Logger } from '../../../base/logging.ts'
import type { Clock } from '../../../base/time/clock.ts'
import type { NodeId } from '../../../domain/ids.ts'
import type { UnderlayNotice } from '../contract.ts'
import { type ForeignNode, shownState, type UnderlayMember } from '../core/index.ts'

/** If this node stalls for at least this many ms, a warning is logged. Shorter stalls are logged at debug level. */
const STALL_WARN_MS = 1_000
/** Minimum interval between two warnings about rejected packets with the same reason. */
const REFUSAL_MS = 60_000

/** Why a node without a cluster waits, although a member without a storage role replies. */
export const STORAGE_DOWN =
  'Waiting for a storage node: only nodes without a storage role are left of the existing cluster. Start the storage nodes ' +
  'with their data directories. If all of those are lost, restart the remaining nodes with empty data directories'
export const STORAGE_LOST =
  "All storage nodes have come back without their data, so this node's cluster no longer exists. " +
  'Restart this node with an empty data directory to join their new cluster, then restore a backup'

/** Why a node that an older cluster has claimed serves no clients. */
export function describeClaim(address: string): string {
  return (
    `Refusing clients: this node belongs to the cluster at ${address}, but founded a second one after it lost its data directory. ` +
    'It deletes no data to rejoin. If it has stored any, save that with `flockmq backup`, and restart the node with an empty data directory. ' +
    'To keep it separate, restart it with another node.name'
  )
}

/** Describes a node of a second cluster, and how to end the conflict. */
export function describeForeignNode({ address, name, isSeed }: ForeignNode): string {
  const subject = name !== null ? `Node ${name} at` : isSeed ? 'The seed at' : 'The node at'
  return (
    `${subject} ${address} runs a second cluster, which shares no messages with this one. Both have data, so they cannot merge. ` +
    'Back up the unwanted cluster, stop all its nodes, and start them with empty data directories and a seed in the other. ' +
    "To keep both, remove each one's nodes from the other's cluster.seeds and members"
  )
}

/** Writes membership events to the log. */
export class MembershipLog {
  seeds: readonly string[]
  readonly #log: Logger
  readonly #clock: Clock
  readonly #name: string
  readonly #refusals = new Map<string, { count: number; loggedAtMs: number }>()

  constructor(log: Logger, clock: Clock, clusterName: string, seeds: readonly string[]) {
    this.#log = log
    this.#clock = clock
    this.#name = clusterName
    this.seeds = seeds
  }

  logNotice(notice: UnderlayNotice): void {
    switch (notice.type) {
      case 'joined':
        return this.#logMember('info', notice.host, 'joined the cluster')
      case 'alive':
        return this.#logMember('info', notice.host, `is alive again (it was ${shownState(notice.previous)})`)
      case 'suspect':
        return this.#logMember(
          'info',
          notice.host,
          `is suspect: it did not acknowledge probes from node ${notice.by}`,
          notice.by,
        )
      case 'dead':
        if (notice.by === notice.host.id)
          return this.#logMember('info', notice.host, 'stopped cleanly and is expected to restart')
        return this.#logMember(
          'warn',
          notice.host,
          'is dead: it did not respond to probes; probing continues for 24 hours in case it returns',
        )
      case 'left':
        return this.#logMember('info', notice.host, 'left the cluster permanently')
      case 'restarted':
        return this.#logMember('info', notice.host, 'restarted')
      case 'changed':
        return this.#changed(notice.host, notice.previous)
      case 'forgotten':
        return this.#logMember('info', notice.host, 'was removed from the member list: it has been down for too long')
      default:
        this.#logLocalEvent(notice)
    }
  }

  /** Logs a rejected packet, rate-limited per reason. `from` is the sender's address. */
  refused(reason: string, from: string): void {
    const nowMs = this.#clock.monotonic()
    const refusal = this.#refusals.get(reason) ?? { count: 0, loggedAtMs: Number.NEGATIVE_INFINITY }
    refusal.count++
    this.#refusals.set(reason, refusal)
    if (nowMs - refusal.loggedAtMs < REFUSAL_MS) return
    refusal.loggedAtMs = nowMs
    this.#log.warn({ reason, from, count: refusal.count }, `Rejecting gossip packets: ${REFUSALS[reason] ?? reason}`)
    refusal.count = 0
  }

  #logMember(level: 'info' | 'warn', host: UnderlayMember, what: string, by?: NodeId): void {
    const { id, address, incarnation } = host
    const state = shownState(host)
    this.#log[level]({ host: id, address, state, incarnation, ...(by && { by }) }, `Node ${id} at ${address} ${what}`)
  }

  #changed(host: UnderlayMember, previous: UnderlayMember): void {
    if (host.address === previous.address)
      return this.#log.debug({ host: host.id }, `Node ${host.id} changed its metadata`)
    this.#logMember('info', host, `changed its address from ${previous.address}`)
  }

  #logLocalEvent(notice: Exclude<UnderlayNotice, { host: UnderlayMember }>): void {
    const log = this.#log
    switch (notice.type) {
      case 'waiting':
        return log.info({ reason: notice.reason, sees: notice.sees, expect: notice.expect }, this.#waiting(notice))
      case 'formed':
        return log.info({ clusterId: notice.clusterId }, `Founded cluster "${this.#name}"`)
      case 'adopted':
        return log.info(
          { clusterId: notice.clusterId, contact: notice.contact },
          `Joined cluster "${this.#name}" through ${notice.contact}`,
        )
      case 'dissolve':
        return log.warn(
          { clusterId: notice.clusterId, into: notice.into, contact: notice.contact },
          `Cluster "${this.#name}" already exists at ${notice.contact}: discarding the cluster that this node just founded to join the existing one, ` +
            'unless it holds user data',
        )
      case 'refused-cluster':
        return log.error(
          { clusterId: notice.clusterId, address: notice.address },
          `Another cluster named "${this.#name}" is at ${notice.address}${notice.name === null ? '' : ` (node ${notice.name})`}: refusing to merge. ` +
            'Empty the data directories of the unwanted cluster, or give it another cluster.name',
        )
      case 'ignored-cluster':
        return log.warn(
          { address: notice.address },
          `Ignoring a cluster named "${this.#name}" at ${notice.address}: it is not one of this node's seeds. ` +
            'To join it, add it to cluster.seeds. Otherwise give each cluster its own cluster.secret',
        )
      case 'claimed':
        return log.error({ address: notice.address }, describeClaim(notice.address))
      case 'storage-lost':
        return log.error({}, STORAGE_LOST)
      case 'duplicate-id':
        return log[notice.refused ? 'error' : 'warn'](
          { address: notice.address },
          notice.refused
            ? `Duplicate node id: it is already in use at ${notice.address}, so this node stops. Was the data directory copied?`
            : `Duplicate node id: refused a second node with this id at ${notice.address}. Was the data directory copied?`,
        )
      case 'refuted':
        return log.info(
          { by: notice.by, incarnation: notice.incarnation },
          `Refuted a report from node ${notice.by} that this node is suspect or dead. If this happens often, this node is ` +
            'overloaded or packets are being lost',
        )
      case 'stalled':
        return log[notice.lateMs >= STALL_WARN_MS ? 'warn' : 'debug'](
          { lateMs: Math.round(notice.lateMs) },
          `Process stalled for ${Math.round(notice.lateMs)} ms: extending failure detection timeouts`,
        )
      case 'departed':
        return log.info({}, 'Announced the shutdown to the cluster')
    }
  }

  #waiting({ reason, sees, expect }: Extract<UnderlayNotice, { type: 'waiting' }>): string {
    if (reason === 'storage-down') return STORAGE_DOWN
    if (reason === 'listening')
      return `${this.seeds.length === 0 ? 'No seed is set' : 'The only seed is this node'}: waiting briefly to be contacted by an existing cluster before founding a new one`
    if (reason === 'expecting') {
      const waits = `Waiting for ${expect} nodes that all see each other; this node sees ${sees}`
      return sees > 1 ? waits : `${waits} (itself)`
    }
    return (
      `Waiting for a member of cluster "${this.#name}" at ${this.seeds.join(', ')}: this node never founds a cluster itself. ` +
      `To found one, restore a backup into it, start the first node without seeds or with itself as its only seed, or set cluster.expect on all`
    )
  }
}

const REFUSALS: { readonly [reason: string]: string } = {
  plain: 'they are not encrypted, but this node has a cluster.secret',
  encrypted: 'they are encrypted, but this node has no cluster.secret',
  undecryptable: 'they are encrypted with another cluster.secret, or damaged',
  'foreign-name': 'they come from a cluster with another cluster.name',
  'other-version': 'they use another protocol version',
}
