import { BrokerError } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import { BackgroundTask } from '../../base/scheduling/background-task.ts'
import { type Clock, sleep, within } from '../../base/time/clock.ts'
import type { NodeNames } from '../../cluster/node-names.ts'
import type { NodeId } from '../../domain/ids.ts'
import {
  type ClusterState,
  type DecommissionPlan,
  decommissionPlan,
  type Rules,
  type StoreView,
} from '../../kv/balance/index.ts'
import type { MetaRanges } from '../../kv/controller/bootstrap.ts'
import { ANY_KEY } from '../../kv/controller/meta-settings.ts'
import { UnknownStores } from '../../kv/controller/unknown-stores.ts'
import { META_LIMITS, type MetaCommand, type MetaState, MetaWatch } from '../../kv/meta/index.ts'
import { MEMBERS } from '../../kv/meta/schema.ts'

export interface DecommissionerOptions {
  meta: MetaRanges
  /** Returns the cluster metadata as of the last entry that this node's replica of it has applied. */
  state(): MetaState
  /**
   * Whether this node has a replica of the cluster metadata. Without one, the metadata that `state` returns is not
   * updated.
   */
  hasMetaReplica(): boolean
  /** Whether the cluster has accepted this incarnation. A node that was removed before it started is refused instead. */
  isRegistered(): boolean
  self: NodeId
  names: NodeNames
  clusterState(): ClusterState
  /** Calls every node and returns those that do not respond. Gossip takes seconds to declare a crashed node dead. */
  unreachable?(): Promise<readonly string[]>
  rules(): Rules
  /** Returns the number of range replicas on this node. */
  held(): number
  /**
   * Whether this node leads the range that stores the cluster metadata. That leader finishes the decommission of dead
   * nodes.
   */
  leadsMeta(): boolean
  /**
   * Returns the ids of the worker processes that must be removed from the cluster. These are the workers that this node
   * no longer runs, and the workers of removed nodes.
   */
  retiredWorkers?(): readonly NodeId[]
  isWorker?(host: NodeId): boolean
  /** Describes the stored values that only this node's configuration file has. */
  soleValues?(host: NodeId): string[]
  /** Called once this node has been removed from the cluster, to stop it permanently. */
  depart(): void
  clock: Clock
  log: Logger
}

export interface DecommissionInfo {
  node: string
  id: NodeId
  state: 'member' | 'leaving' | 'gone'
  /**
   * The plan for decommissioning the node. Its messages show node names instead of node ids. Null once the node has
   * been removed.
   */
  plan: DecommissionPlan | null
  /** The stored values that only the node's file has, which stay. A report of progress omits them. */
  values?: string[]
}

const CHECK_MS = 1_000
/**
 * Gossiped reports of replica locations lag, so a node is removed only after this many consecutive checks have found no
 * replica on it.
 */
const EMPTY_CHECKS = 5
/**
 * Once the cluster metadata lists this many members, the cluster starts to remove long-dead ones, to stay below its
 * member limit. It removes those that gossip has already forgotten.
 */
const MEMBERS_MANY = META_LIMITS.membersMax / 2
/**
 * A node is removed from the cluster once it has been missing from the gossip member list for this long. Gossip
 * normally drops a node after it has been dead for a day. The extra wait is needed because a leader that has just
 * started does not know the live nodes yet.
 */
const FORGOTTEN_MS = 3_600_000
/**
 * Once the cluster has this many members, it removes each member that has no replicas and has been dead for DEAD_MS (10
 * minutes). Otherwise the member list could fill up. For example, a container without a volume joins as a new node on
 * every restart.
 */
const MEMBERS_TOO_MANY = META_LIMITS.membersMax * 0.875
const DEAD_MS = 600_000
/** How long a decommission waits for an election, or for a write to reach the local copy of the cluster metadata. */
const WAIT_MS_MAX = 5_000
const WAIT_POLL_MS = 100
/** How long a request for the progress waits for this node's own removal. It covers {@link EMPTY_CHECKS}. */
const REMOVAL_MS_MAX = 10_000
/** Maximum ranges that an error message lists. */
const LISTED_MAX = 5

/**
 * Removes nodes from the cluster permanently. A node is first marked as leaving, and automatic balancing moves its
 * replicas away. When none is left, the node writes its own removal to the cluster metadata. If the node is dead, the
 * leader of the metadata range does that instead.
 */
export class Decommissioner {
  readonly #options: DecommissionerOptions
  /** For each node being decommissioned, the number of consecutive checks that found no replicas on it. */
  readonly #emptyChecks = new Map<string, number>()
  readonly #forgotten = new UnknownStores()
  /** While this node has no replica of the cluster metadata, it polls for that metadata. This holds the polled copy. */
  #watch: MetaWatch | null = null
  /** Resolves the requests that wait for this node's own removal. */
  readonly #awaitingRemoval = new Set<() => void>()
  #polling = false
  #hasDeparted = false
  readonly #checks: BackgroundTask

  constructor(options: DecommissionerOptions) {
    this.#options = options
    this.#checks = new BackgroundTask(options.clock, () => {
      void this.#pollMetadata()
      this.#checkLeavingNodes()
      this.#pruneDeadMember()
      this.#removeRetiredWorkers()
      return { periodMs: CHECK_MS }
    })
  }

  start(): void {
    this.#checks.wake({ periodMs: CHECK_MS })
  }

  stop(): void {
    this.#checks.stop()
  }

  /** Returns the progress of a node's decommission, or the plan for one that has not started. */
  info(nameOrId: string, unreachable: readonly string[] = []): DecommissionInfo {
    const { names } = this.#options
    const { members, gone } = this.#state()
    if (gone.has(nameOrId)) return { node: names.of(nameOrId), id: nameOrId as NodeId, state: 'gone', plan: null }
    // Look up the node in the cluster metadata before trying gossip. Gossip forgets a node that has been dead for long,
    // although ranges may still list it as holding a replica.
    const id = members.has(nameOrId) ? (nameOrId as NodeId) : names.find(nameOrId)
    if (gone.has(id) || (this.#hasDeparted && id === this.#options.self))
      return { node: names.of(id), id, state: 'gone', plan: null }
    const leaving = members.get(id)?.leaving === true
    return {
      node: names.of(id),
      id,
      state: leaving ? 'leaving' : 'member',
      plan: this.#named(this.#plan(id, unreachable)),
    }
  }

  /**
   * Like {@link info}, but a node that is about to remove itself responds once it has done so. It stops right afterwards,
   * so no later request could learn the outcome.
   */
  async progress(nameOrId: string): Promise<DecommissionInfo> {
    const { self, clock } = this.#options
    const info = this.info(nameOrId)
    if (info.state === 'member') return this.#withValues(info)
    if (info.id !== self || info.state !== 'leaving' || !info.plan?.done) return info
    const { promise, resolve } = Promise.withResolvers<void>()
    this.#awaitingRemoval.add(resolve)
    await within(clock, REMOVAL_MS_MAX, promise)
    this.#awaitingRemoval.delete(resolve)
    return this.info(self)
  }

  /** Starts a decommission. With `yes`, it proceeds despite warnings such as reduced redundancy. */
  async begin(nameOrId: string, yes: boolean): Promise<DecommissionInfo> {
    const { id } = this.info(nameOrId)
    const unreachable = (await this.#options.unreachable?.()) ?? []
    const info = this.#withValues(await this.#afterElections(nameOrId, unreachable))
    if (info.plan === null) return info
    const refusal = refusalOf(info, yes || info.state === 'leaving')
    if (refusal !== null) throw new BrokerError('CONFLICT', refusal)
    if (info.state === 'leaving') return info
    await this.#write({ type: 'leave', host: id, leaving: true }, info.node)
    // Check again that removing the node is safe, now that its decommission is committed. Two concurrent decommissions
    // can both pass the first check and be unsafe together. The one that commits last detects that here.
    await this.#waitWhile(() => this.#state().members.get(id)?.leaving === false)
    const conflict = refusalOf(await this.#afterElections(nameOrId, unreachable), yes)
    if (conflict === null) return { ...info, state: 'leaving' }
    await this.#write({ type: 'leave', host: id, leaving: false }, info.node)
    throw new BrokerError('CONFLICT', conflict)
  }

  #withValues(info: DecommissionInfo): DecommissionInfo {
    const values = this.#options.soleValues?.(info.id) ?? []
    return values.length === 0 ? info : { ...info, values }
  }

  async cancel(nameOrId: string): Promise<DecommissionInfo> {
    const info = this.info(nameOrId)
    if (info.state === 'gone')
      throw new BrokerError('CONFLICT', `Cannot cancel the decommission: ${info.node} has already been removed`)
    await this.#write({ type: 'leave', host: info.id, leaving: false }, info.node)
    return { ...info, state: 'member' }
  }

  /**
   * Plans the decommission after waiting briefly for leaderless ranges: an election or a leadership transfer is no
   * reason to refuse it.
   */
  async #afterElections(nameOrId: string, unreachable: readonly string[]): Promise<DecommissionInfo> {
    await this.#waitWhile(() => {
      const { plan } = this.info(nameOrId, unreachable)
      if (plan === null || plan.refused.length === 0 || plan.restart.length > 0) return false
      return this.#options.clusterState().ranges.some(({ leaderStore }) => leaderStore === null)
    })
    return this.info(nameOrId, unreachable)
  }

  async #waitWhile(condition: () => boolean): Promise<void> {
    const { clock } = this.#options
    const untilMs = clock.monotonic() + WAIT_MS_MAX
    while (condition() && clock.monotonic() < untilMs) {
      await sleep(clock, WAIT_POLL_MS)
    }
  }

  /**
   * Polls the cluster metadata while this node has no replica of it, to learn whether this node is being
   * decommissioned. Decommissioning removes the node's metadata replica, possibly before that replica has applied the
   * decommission.
   */
  async #pollMetadata(): Promise<void> {
    const { meta, hasMetaReplica, log } = this.#options
    // The members and the removed nodes are stored last, so this skips the settings of all tenants.
    this.#watch = hasMetaReplica() ? null : (this.#watch ?? new MetaWatch(MEMBERS.start))
    const watch = this.#watch
    if (watch === null || this.#polling) return
    this.#polling = true
    try {
      do watch.handleResponse(await meta.query(ANY_KEY, watch.next()))
      while (watch.busy && !this.#checks.isStopped)
    } catch (error) {
      log.debug({ err: error }, 'Cannot read the cluster metadata from another node: will retry')
    } finally {
      this.#polling = false
    }
  }

  /** Returns the newest cluster metadata that this node has. */
  #state(): MetaState {
    const local = this.#options.state()
    const polled = this.#watch?.state
    return polled !== undefined && polled.revision > local.revision ? polled : local
  }

  #checkLeavingNodes(): void {
    const { self, isRegistered } = this.#options
    // The leader may have removed this node while it was cut off, or the response to its own write was lost.
    if (this.#state().gone.has(self) && isRegistered()) this.#removed(self)
    for (const { host, leaving } of this.#state().members.values()) {
      const empty =
        leaving && this.#isResponsibleFor(host) && this.#plan(host).done && (host !== self || this.#isEmpty())
      const checks = empty ? (this.#emptyChecks.get(host) ?? 0) + 1 : 0
      this.#emptyChecks.set(host, checks)
      if (checks >= EMPTY_CHECKS) {
        this.#emptyChecks.delete(host)
        void this.#finish(host)
      }
    }
  }

  /**
   * Removes one long-dead member if the member list is filling up. Otherwise nodes that were replaced without a
   * decommission would eventually prevent new nodes from joining.
   */
  #pruneDeadMember(): void {
    const { state, leadsMeta, names, log } = this.#options
    if (state().members.size < MEMBERS_MANY || !leadsMeta()) return
    const host = this.#findDeadMember()
    if (host === null) return
    this.#write({ type: 'leave', host, leaving: true }, names.of(host)).catch((error: unknown) => {
      log.debug({ err: error, host }, 'Failed to start removing a dead node: will retry')
    })
  }

  /** A worker is never a voter, so its removal needs no safety check. */
  #removeRetiredWorkers(): void {
    const { state, retiredWorkers, names, log } = this.#options
    for (const host of retiredWorkers?.() ?? []) {
      if (state().members.get(host)?.leaving !== false) continue
      this.#write({ type: 'leave', host, leaving: true }, names.of(host)).catch((error: unknown) => {
        log.debug({ err: error, host }, 'Failed to start removing a worker: will retry')
      })
    }
  }

  /** Finds a member that has no replicas and has been dead for a long time. */
  #findDeadMember(): NodeId | null {
    const { members } = this.#options.state()
    const { stores, ranges, gaps = [] } = this.#options.clusterState()
    if (gaps.length > 0) return null
    const holding = new Set(ranges.flatMap(({ descriptor }) => descriptor.replicas.map(({ store }) => store)))
    const known = new Map(stores.map((store) => [store.id, store]))
    const missed = this.#forgotten.update(members.keys(), new Set(known.keys()), this.#options.clock.monotonic())
    for (const { host, leaving } of members.values()) {
      if (leaving || holding.has(host)) continue
      const store = known.get(host)
      const isDead = store?.alive === false && store.deadForMs >= DEAD_MS
      if (isDead && members.size >= MEMBERS_TOO_MANY) return host
      if ((missed.get(host) ?? 0) >= FORGOTTEN_MS) return host
    }
    return null
  }

  #isResponsibleFor(host: NodeId): boolean {
    const { self, leadsMeta, clusterState } = this.#options
    if (host === self) return true
    return leadsMeta() && clusterState().stores.every(({ id, alive }) => id !== host || !alive)
  }

  /**
   * Whether this node is known to have no replicas left. Returns false if the node has not learned of any range in the
   * cluster yet, because its information is then incomplete.
   */
  #isEmpty(): boolean {
    const { held, clusterState } = this.#options
    return held() === 0 && clusterState().ranges.length > 0
  }

  async #finish(host: NodeId): Promise<void> {
    const { names, log } = this.#options
    try {
      await this.#write({ type: 'gone', host }, names.of(host))
    } catch (error) {
      log.warn(
        { err: error, node: names.of(host), host },
        'Failed to record the removal of a decommissioned node: will retry',
      )
      return
    }
    this.#removed(host)
  }

  #removed(host: NodeId): void {
    if (this.#hasDeparted) return
    const { names, log, self, depart } = this.#options
    this.#hasDeparted = host === self
    const fields = { node: names.of(host), host }
    if (this.#options.isWorker?.(host)) log.info(fields, 'Removed an unused worker process from the cluster')
    else log.info(fields, 'Node decommissioned: removed from the cluster permanently')
    if (host !== self) return
    for (const wake of this.#awaitingRemoval) wake()
    depart()
  }

  async #write(command: MetaCommand, node: string): Promise<void> {
    const response = await this.#options.meta.mutate(ANY_KEY, command)
    if (response.type === 'done' || response.reason === 'gone') return
    throw new BrokerError('CONFLICT', `Cannot decommission ${node}: ${response.detail}`)
  }

  #plan(host: NodeId, unreachable: readonly string[] = []): DecommissionPlan {
    const { rules, state, clock } = this.#options
    const clusterState = this.#options.clusterState()
    const stores = clusterState.stores.map((store) =>
      unreachable.includes(store.id) ? { ...store, alive: false } : store,
    )
    // After `flockmq recover`, a lost node may appear only in the cluster metadata, and neither in gossip nor in any
    // range. Add it to `stores`, because planning its decommission requires that.
    if (state().members.has(host) && !stores.some(({ id }) => id === host)) stores.push(forgottenStore(host))
    return decommissionPlan({ ...clusterState, stores }, clock.now(), rules(), host)
  }

  #named(plan: DecommissionPlan): DecommissionPlan {
    const { names } = this.#options
    const named = (texts: readonly string[]) => texts.map((text) => names.replaceIds(text))
    const remaining = plan.remaining.map((each) => ({ ...each, waits: names.replaceIds(each.waits) }))
    const restart = plan.restart.map((id) => names.of(id)).sort()
    return { ...plan, restart, refused: named(plan.refused), warnings: named(plan.warnings), remaining }
  }
}

function forgottenStore(id: string): StoreView {
  return {
    id,
    zone: '',
    alive: false,
    deadForMs: 0,
    decommissioning: false,
    draining: false,
    roles: [],
    freeBytes: 0,
    diskBytes: 0,
    full: false,
  }
}

/**
 * Returns why the node must not be decommissioned now, or null if it may be. `yes` (the `--yes` flag) overrides the
 * plan's warnings, but not its reasons for refusal.
 */
export function refusalOf(
  {
    node,
    plan,
  }: { node: string; plan: Pick<NonNullable<DecommissionInfo['plan']>, 'refused' | 'warnings' | 'restart'> | null },
  yes: boolean,
): string | null {
  if (plan === null) return null
  const { refused, warnings, restart } = plan
  if (refused.length === 0) {
    return warnings.length === 0 || yes ? null : `Decommissioning ${node} requires --yes: ${listed(warnings)}`
  }
  const refusal = `Cannot decommission ${node}: ${listed(refused)}`
  if (restart.length === 0) return refusal
  const heal = `Restarting the nodes that are down (${restart.join(', ')}) with their data directories restores the quorum`
  return `${refusal}. ${heal}. If their data is lost permanently, run \`flockmq recover\` on a surviving replica first.`
}

function listed(sentences: readonly string[]): string {
  const rest = sentences.length > LISTED_MAX ? `; and ${sentences.length - LISTED_MAX} more` : ''
  return sentences.slice(0, LISTED_MAX).join('; ') + rest
}
