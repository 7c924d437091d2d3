import { errorMessage } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import { BackgroundTask } from '../../base/scheduling/background-task.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { HealthReason } from '../../cluster/health.ts'
import type { Member } from '../../cluster/member-list.ts'
import type { Keys } from '../../cluster/overlay/index.ts'
import { ID_PREFIX_LENGTH } from '../../cluster/resolve-member.ts'
import { isStateful } from '../../cluster/roles.ts'
import type { Succession, SuccessionStore } from '../../data-dir/succession-file.ts'
import type { NodeId } from '../../domain/ids.ts'
import type { MetaState } from '../../kv/meta/index.ts'
import type { Decommissioner } from '../ranges/decommission.ts'

export interface ReplacementOptions {
  store: SuccessionStore
  /** The nodes of the cluster, without their workers. */
  members(): readonly Member[]
  state(): MetaState
  /** Whether the local copy of the cluster metadata has every change from before this process started. */
  isCurrent(): boolean
  /** Whether the node with this id, and not just a node at its address, responds to a call. Never rejects. */
  responds(id: NodeId): Promise<boolean>
  decommissioner: Pick<Decommissioner, 'begin' | 'cancel'>
  keys: Pick<Keys, 'set' | 'delete' | 'entries'>
  clock: Clock
  log: Logger
}

/** The gossip key under which a node publishes the id of the storage node that it replaces. */
const KEY = 'replaces'
const CHECK_MS = 1_000
/** How long a namesake must stay dead. A node that is only starting, as after a power cut, shows up sooner. */
const DEAD_MS = 10_000

/**
 * Lets a node that has joined with an empty data directory replace its dead namesake. The replacement is an ordinary
 * decommission, with its safeguards: it starts only while every range has a quorum, and Raft moves the votes. Gossip only
 * chooses the namesake, so a wrong choice costs a node but no data.
 */
export class Replacement {
  readonly #options: ReplacementOptions
  #dead: { id: NodeId; sinceMs: number } | null = null
  #published: NodeId | null = null
  /** Why the decommission was last refused. */
  #obstacle: string | null = null
  readonly #checks: BackgroundTask

  constructor(options: ReplacementOptions) {
    this.#options = options
    const { store, clock, log } = options
    this.#checks = new BackgroundTask(
      clock,
      () => store.current && this.#check(store.current).then(() => CHECK_MS),
      (error) => {
        log.debug({ err: error }, 'Cannot check for a namesake to replace: will retry')
        return CHECK_MS
      },
    )
  }

  /** Does nothing unless the store has a succession. Call it again when the node joins a cluster. */
  start(): void {
    this.#checks.run()
  }

  stop(): void {
    this.#checks.stop()
  }

  /** Reports every unfinished replacement of a storage node in the cluster. */
  health(): HealthReason[] {
    const { keys, members, state } = this.#options
    return keys.entries(KEY).flatMap(({ host, value }) => {
      const old = Buffer.from(value).toString()
      const node = members().find(({ id }) => id === host)
      if (node === undefined || state().gone.has(old)) return []
      const former = `its former identity ${old.slice(0, ID_PREFIX_LENGTH)}`
      const progress =
        node.self && this.#obstacle !== null
          ? `cannot replace ${former} yet. ${this.#obstacle}`
          : `has not replaced ${former} yet`
      return [
        { part: 'members', message: `Node ${node.name} has come back with an empty data directory, and ${progress}` },
      ]
    })
  }

  async #check(before: Succession): Promise<void> {
    const { store, members, state, isCurrent, responds } = this.#options
    const unproven = namesakesOf(members(), state()).filter(
      ({ id, state }) => state !== 'dead' && !before.twins.includes(id),
    )
    const responses = await Promise.all(unproven.map(({ id }) => responds(id)))
    if (this.#checks.isStopped) return
    const twins = [...before.twins, ...unproven.filter((_, at) => responses[at]).map(({ id }) => id)]
    const succession = { twins, requested: before.requested }
    if (twins.length > before.twins.length) store.save(succession)
    if (succession.requested !== null) return await this.#follow(succession.requested, twins)

    const namesakes = namesakesOf(members(), state())
    const old = predecessorOf(members().find(({ self }) => self)!, namesakes, twins, state())
    this.#publish(old?.state === 'alive' ? null : old)
    if (old !== null) return await this.#replace(old, succession)
    if (isCurrent() && namesakes.every(({ id, state }) => state === 'dead' || twins.includes(id))) this.#finish()
  }

  async #replace({ id, name, state: gossiped }: Member, succession: Succession): Promise<void> {
    const { store, state, isCurrent, decommissioner, clock, log } = this.#options
    const nowMs = clock.monotonic()
    if (gossiped !== 'dead') this.#dead = null
    else if (this.#dead?.id !== id) this.#dead = { id, sinceMs: nowMs }
    if (this.#dead === null || nowMs - this.#dead.sinceMs < DEAD_MS) return
    // A decommission that an operator has begun stays the operator's.
    if (!isCurrent() || state().members.get(id)?.leaving !== false) return
    try {
      await decommissioner.begin(id, false)
    } catch (error) {
      if (this.#obstacle === null)
        log.warn(
          { node: name, host: id, reason: errorMessage(error) },
          'Cannot replace the dead node of the same name yet',
        )
      this.#obstacle = errorMessage(error)
      return
    }
    this.#obstacle = null
    store.save({ ...succession, requested: id })
    log.warn({ node: name, host: id }, 'Replacing the dead node of the same name: decommissioning it')
  }

  /** Follows a requested decommission until it has finished or was cancelled. */
  async #follow(id: NodeId, twins: readonly NodeId[]): Promise<void> {
    const { members, state, isCurrent, decommissioner, log } = this.#options
    if (state().gone.has(id)) {
      log.info({ host: id }, 'Replaced the dead node of the same name')
    } else if (twins.includes(id)) {
      await decommissioner.cancel(id)
      log.warn({ host: id }, 'The node of the same name is back: keeping both. Give each node its own node.name')
    } else if (!isCurrent() || state().members.get(id)?.leaving === true) {
      return this.#publish(members().find((member) => member.id === id) ?? null)
    }
    this.#finish()
  }

  #finish(): void {
    this.#publish(null)
    this.#options.store.save(null)
  }

  #publish(old: Member | null): void {
    // A member whose roles are unknown may have votes.
    const id = old !== null && (old.roles.length === 0 || isStateful(old.roles)) ? old.id : null
    if (id === this.#published || this.#checks.isStopped) return
    this.#published = id
    if (id === null) this.#options.keys.delete(KEY)
    else this.#options.keys.set(KEY, Buffer.from(id))
  }
}

/** Returns the other nodes with this node's name, except dead ones that are known never to have registered. */
function namesakesOf(members: readonly Member[], meta: MetaState): Member[] {
  const { name } = members.find(({ self }) => self)!
  const isRegistered = (id: NodeId) => meta.cluster === null || meta.members.has(id)
  return members.filter(
    (other) =>
      !other.self &&
      other.name === name &&
      other.state !== 'left' &&
      (other.state !== 'dead' || isRegistered(other.id)),
  )
}

/**
 * Returns the namesake that `self` succeeds, or null. If several nodes have the name, as with default names on one
 * machine, only the gossip address identifies it.
 */
function predecessorOf(
  self: Member,
  namesakes: readonly Member[],
  twins: readonly NodeId[],
  meta: MetaState,
): Member | null {
  const staying = namesakes.filter(({ id }) => meta.members.get(id)?.leaving !== true)
  const candidates = staying.length > 0 ? staying : namesakes
  const isShared = twins.length > 0 || candidates.length > 1
  return candidates.find(({ id, address }) => !twins.includes(id) && (!isShared || address === self.address)) ?? null
}
