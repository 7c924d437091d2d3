import { compareUtf16 } from '../base/collections/top-k.ts'
import type { MetricSink, MetricSource } from '../base/metrics.ts'
import type { Clock } from '../base/time/clock.ts'
import type { NodeId } from '../domain/ids.ts'
import { identityOf, parentOf, rpcAddressOf } from './member-metadata.ts'
import {
  type MemberRecord,
  type MemberState,
  shownState,
  type UnderlayDriver,
  type UnderlayMember,
} from './underlay/index.ts'

/** A cluster member, as seen by the local node. */
export interface Member {
  name: string
  id: NodeId
  /** The node's gossip address. */
  address: string
  /** The node's RPC address, or null if it advertises none. */
  rpc: string | null
  state: MemberState
  /** True if the state is `dead` because the node was stopped cleanly. */
  stopped: boolean
  /** The time at which the local node saw this member enter its current state, in ISO 8601 format. */
  since: string
  version: string
  zone: string | null
  roles: readonly string[]
  incarnation: number
  /** True for the local node. */
  self: boolean
  /**
   * Set only if this member is a worker process: the id of the node that started it. `name` is then that node's name.
   */
  parent?: NodeId
}

export interface MemberList {
  cluster: {
    name: string
    /** The cluster id. Null until this node has joined a cluster. */
    id: string | null
  }
  members: Member[]
}

/** What the cluster remembers about a member while it is down. */
export type MemberProfile = Pick<Member, 'name' | 'address' | 'version' | 'zone' | 'roles' | 'parent'>

/** The members that the cluster has registered. Unlike gossip, it forgets none until it is decommissioned. */
export interface MemberRegistry {
  ids(): Iterable<NodeId>
  /** Returns null for a member that is not to be listed. */
  profileOf(id: NodeId): MemberProfile | null
  isRemoved(id: NodeId): boolean
  /** Returns the last known name of a node or worker, also of one that is not registered. */
  nameOf?(id: NodeId): string | null
}

type Gossip = Pick<UnderlayDriver, 'self' | 'cluster' | 'members' | 'member' | 'stateAgeMs'>

const SHOWN_STATES = ['alive', 'suspect', 'dead', 'stopped', 'left'] as const

/**
 * Builds the member list that operators see. A registered member that gossip does not know is `dead`, and a
 * decommissioned one is `left` with its workers, whatever gossip still says about them.
 */
export class MemberDirectory implements MetricSource {
  registry: MemberRegistry = { ids: () => [], profileOf: () => null, isRemoved: () => false }
  readonly #underlay: Gossip
  readonly #clock: Clock
  readonly #clusterName: string
  readonly #startedMs: number

  constructor(underlay: Gossip, clock: Clock, clusterName: string) {
    this.#underlay = underlay
    this.#clock = clock
    this.#clusterName = clusterName
    this.#startedMs = clock.monotonic()
  }

  /** Returns all nodes, including the local one, sorted by name. Workers are not listed. */
  list(): MemberList {
    const members = this.withWorkers().filter(({ parent }) => parent === undefined)
    return { cluster: { name: this.#clusterName, id: this.#underlay.cluster?.id ?? null }, members }
  }

  /** Returns all nodes and their workers, sorted by name. */
  withWorkers(): Member[] {
    const { self } = this.#underlay
    const nowMs = this.#clock.now()
    const others = this.#underlay.members().map((host) => {
      const state = this.#isRemoved(host.id, parentOf(host)) ? 'left' : host.state
      return memberOf(host, state, nowMs - (this.#underlay.stateAgeMs(host.id) ?? 0), false)
    })
    const startedMs = nowMs - (this.#clock.monotonic() - this.#startedMs)
    const members = [memberOf(self, 'alive', startedMs, true), ...others]
    for (const id of this.registry.ids()) {
      const profile = id === self.id || this.#underlay.member(id) !== null ? null : this.registry.profileOf(id)
      if (profile === null) continue
      const since = new Date(startedMs).toISOString()
      members.push({ id, rpc: null, state: 'dead', stopped: false, since, incarnation: 0, self: false, ...profile })
    }
    return members.sort((a, b) => compareUtf16(a.name, b.name) || compareUtf16(a.id, b.id))
  }

  /** Returns a member's name from gossip, or else from this node's disk, so it needs no peer and no quorum. */
  nameOf(id: string): string | null {
    const { self } = this.#underlay
    const record = id === self.id ? self : this.#underlay.member(id as NodeId)
    return record === null ? (this.registry.nameOf?.(id as NodeId) ?? null) : identityOf(record).name
  }

  collect(sink: MetricSink): void {
    const states = this.list().members.map(shownState)
    for (const state of SHOWN_STATES) {
      const count = states.filter((other) => other === state).length
      sink.gauge('flockmq_cluster_hosts', 'Cluster members by state, as seen by this node and including it.', count, {
        state,
      })
    }
  }

  #isRemoved(id: NodeId, parent: NodeId | undefined): boolean {
    return this.registry.isRemoved(id) || (parent !== undefined && this.registry.isRemoved(parent))
  }
}

function memberOf(
  host: MemberRecord & Pick<UnderlayMember, 'stopped'>,
  state: MemberState,
  sinceMs: number,
  self: boolean,
): Member {
  const { name, version, zone, roles } = identityOf(host)
  const { id, address, incarnation } = host
  const since = new Date(sinceMs).toISOString()
  const stopped = state === 'dead' && host.stopped === true
  const rpc = rpcAddressOf(host)
  const member = { name, id, address, rpc, state, stopped, since, version, zone, roles, incarnation, self }
  const parent = parentOf(host)
  return parent === undefined ? member : { ...member, name: name.replace(/\/\d+$/, ''), parent }
}
