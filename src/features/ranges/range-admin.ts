import { BrokerError, invalidArgument } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import { type Clock, sleep, within as withinMs } from '../../base/time/clock.ts'
import type { NodeNames } from '../../cluster/node-names.ts'
import type { NodeId } from '../../domain/ids.ts'
import { compareBytes, within } from '../../kv/engine/bytes.ts'
import type { RangeDescriptor } from '../../kv/range/coprocessor.ts'
import type { RangeStats } from '../../kv/store/health/metrics.ts'
import type { Store } from '../../kv/store/store.ts'
import type { ChangeRangeResponse } from '../../rpc/generated/node.ts'
import type { RangeCollector } from './range-collector.ts'

export interface RangeAdminOptions {
  nodes: { changeRange(leader: NodeId, range: string, act: RangeOperation): Promise<RangeOperationResult> }
  collector: RangeCollector
  names: NodeNames
  store: Pick<Store, 'ranges' | 'split' | 'transfer' | 'change' | 'merge'>
  self: NodeId
  /** Returns a key near the given one at which the range may be split, or null if there is none. */
  splitKeyNear(range: RangeDescriptor, key: Uint8Array): Uint8Array | null
  /** Returns a split key that divides the range's bytes about evenly, or null if there is none. */
  middleOf(range: RangeDescriptor): Promise<Uint8Array | null>
  /**
   * Whether the node `store` must keep a non-voting replica of the range. A node needs one to match publishes locally
   * against the subscriptions that the range stores.
   */
  needsCopy(range: RangeDescriptor, store: NodeId): boolean
  /** Calls every node and returns those that do not respond. */
  unreachable?(): Promise<readonly string[]>
  /** Whether the node is being decommissioned. */
  isLeaving?(node: NodeId): boolean
  /**
   * Keeps the automatic balancers from changing the range for a few seconds, so that they do not interfere with a
   * manual operation.
   */
  hold(range: string): void
  clock: Clock
  log: Logger
}

/** A manual operation on a range. Nodes are identified by host id. */
export type RangeOperation =
  /** Splits the range at `key`, which is hexadecimal, or in the middle if `key` is null. */
  | { type: 'split'; key: string | null }
  | { type: 'transfer'; to: NodeId }
  | { type: 'move'; from: NodeId; to: NodeId }
  | { type: 'merge' }

export type RangeOperationResult = ChangeRangeResponse

/** A replica move that takes longer than this continues in the background, and the caller gets `done: false`. */
const MOVE_WAIT_MS_MAX = 20_000
const POLL_MS = 100
/** A new replica counts as caught up when it is at most this many Raft log entries behind the leader. */
const CAUGHT_UP = 100
/**
 * How long a replica that is being moved to another node may take to catch up with the leader. After that, the move is
 * abandoned. The new replica is then still a Raft learner, and automatic balancing removes it.
 */
const COPY_MS_MAX = 3_600_000

/**
 * Runs an operator's command on a range: a split, a merge, a leadership transfer or a replica move. The command runs on
 * the node that leads the range.
 */
export class RangeAdmin {
  readonly #options: RangeAdminOptions

  constructor(options: RangeAdminOptions) {
    this.#options = options
  }

  /**
   * Runs an operator's split, transfer, move or merge of a range, forwarding it to the range's leader if that is
   * another node.
   */
  async act(range: string, act: RangeOperation): Promise<RangeOperationResult> {
    const { collector, nodes, self } = this.#options
    const { range: found } = await collector.range(range)
    if (found.leader === null)
      throw new BrokerError('NO_QUORUM', `Range "${range}" has no leader: retry once it has a quorum`)
    if (act.type === 'move') await this.#checkTarget(range, act.to)
    const leader = found.leader.id as NodeId
    if (leader === self) return await this.actLocally(range, act)
    return await nodes.changeRange(leader, range, act)
  }

  /**
   * Rejects a replica move to an unreachable or departing node, because a voter on such a node may cost the range its
   * quorum.
   */
  async #checkTarget(range: string, to: NodeId): Promise<void> {
    const { names, unreachable, isLeaving } = this.#options
    const refuse = (why: string) =>
      new BrokerError('CONFLICT', `Cannot move range "${range}" to ${names.of(to)}: ${why}`)
    if (isLeaving?.(to)) throw refuse('the node is being decommissioned')
    if ((await unreachable?.())?.includes(to)) throw refuse('the node does not respond')
  }

  /** Runs an operation on a range that this node leads. */
  async actLocally(id: string, act: RangeOperation): Promise<RangeOperationResult> {
    const { names, store } = this.#options
    const { descriptor } = this.#leaderStats(id)
    switch (act.type) {
      case 'split':
        return await this.#split(descriptor, act.key)
      case 'transfer': {
        const replica = descriptor.replicas.find(({ store: at }) => at === act.to)
        if (replica?.role !== 'voter') throw invalidArgument(`Node ${names.of(act.to)} is not a voter of range "${id}"`)
        await store.transfer(id, act.to)
        return { done: true, message: `${names.of(act.to)} leads range "${id}"` }
      }
      case 'move':
        return await this.#move(descriptor, act.from, act.to)
      case 'merge':
        return await this.#merge(descriptor)
    }
  }

  async #split(descriptor: RangeDescriptor, hex: string | null): Promise<RangeOperationResult> {
    const { store, splitKeyNear, middleOf } = this.#options
    const { id, service, start } = descriptor
    const key = hex === null ? await middleOf(descriptor) : new Uint8Array(Buffer.from(hex, 'hex'))
    if (key === null)
      throw invalidArgument(
        `Range "${id}" cannot be split in the middle: it has too few keys, or a single item that must stay in one range`,
      )
    if (!within(key, descriptor) || (start !== undefined && compareBytes(key, start) === 0)) {
      throw invalidArgument(
        `Key ${hexOf(key)} is not inside range "${id}": a split key must be after the range's start and before its end`,
      )
    }
    const cut = splitKeyNear(descriptor, key)
    if (cut === null || compareBytes(cut, key) !== 0) {
      const near = cut === null ? '' : `; the nearest valid key is ${hexOf(cut)}`
      throw invalidArgument(
        `Range "${id}" cannot be split at ${hexOf(key)}, which would separate keys that belong together${near}`,
      )
    }
    await store.split(service, key)
    return { done: true, message: `Split range "${id}" at ${hexOf(key)}` }
  }

  async #merge({ id, end }: RangeDescriptor): Promise<RangeOperationResult> {
    const { store, collector } = this.#options
    if (end === undefined)
      throw invalidArgument(`Cannot merge range "${id}": it is the last range, so it has no right neighbour`)
    const keySpace = this.#leaderStats(id).descriptor.service
    const right = await this.#rightOf(keySpace, hexOf(end), collector)
    if (right === null)
      throw new BrokerError(
        'NOT_FOUND',
        `Cannot merge range "${id}": this node has not yet discovered the next range in key order; try again`,
      )
    await store.merge(id, right)
    return { done: true, message: `Merged range "${right}" into range "${id}"` }
  }

  async #rightOf(keySpace: string, start: string, collector: RangeCollector): Promise<string | null> {
    let after: string | null = ''
    while (after !== null) {
      const page = await collector.list({ service: keySpace, id: null, after, limit: 1_000 })
      const found = page.ranges.find((range) => range.start === start)
      if (found !== undefined) return found.id
      after = page.next
    }
    return null
  }

  async #move(descriptor: RangeDescriptor, from: NodeId, to: NodeId): Promise<RangeOperationResult> {
    const { names, store, log, clock } = this.#options
    const { id, replicas } = descriptor
    const leaves = replicas.find((replica) => replica.store === from)
    const known = replicas.find((replica) => replica.store === to)
    const [fromName, toName] = [names.of(from), names.of(to)]
    if (leaves === undefined) throw invalidArgument(`Node ${fromName} holds no replica of range "${id}"`)
    if (known?.role === 'voter') throw invalidArgument(`Node ${toName} is already a voter of range "${id}"`)
    const successor = from === this.#options.self ? successorOf(this.#leaderStats(id)) : null
    if (successor !== null) {
      // The replica to be moved is the leader, so transfer leadership first. Removing the leader would leave the range
      // without one until an election ends.
      await store.transfer(id, successor)
      return await this.act(id, { type: 'move', from, to })
    }
    this.#options.hold(id)
    if (known === undefined) await store.change(id, [{ store: to, role: 'learner' }])
    const finished = this.#finishMove(id, from, to, leaves.role)
    const moved = { done: true, message: `Moved the replica of range "${id}" from ${fromName} to ${toName}` }
    finished.catch((error: unknown) =>
      log.warn({ range: id, err: error }, 'Manual replica move failed: check the range with `flockmq ranges explain`'),
    )
    const ended = await withinMs(
      clock,
      MOVE_WAIT_MS_MAX,
      finished.then(() => true),
    )
    if (ended !== null) return moved
    return {
      done: false,
      message: `Copying range "${id}" to ${toName}; the replica on ${fromName} will be replaced once the copy has caught up`,
    }
  }

  /**
   * Completes a replica move: waits for the new replica to catch up with the leader, and then replaces the old replica
   * with it.
   */
  async #finishMove(id: string, from: NodeId, to: NodeId, role: 'voter' | 'learner'): Promise<void> {
    const { store, hold, clock, needsCopy } = this.#options
    const untilMs = clock.monotonic() + COPY_MS_MAX
    for (;;) {
      const { lag, lastIndex } = this.#leaderStats(id)
      const behind = lag[to] ?? null
      // A new, empty replica must not count as caught up just because the whole Raft log is shorter than the allowed
      // lag.
      if (behind !== null && behind <= CAUGHT_UP && behind < lastIndex) break
      if (clock.monotonic() > untilMs)
        throw new BrokerError('TIMEOUT', `The new replica of range "${id}" did not catch up in time`)
      hold(id)
      await sleep(clock, POLL_MS)
    }
    hold(id)
    const keeps = role === 'voter' && needsCopy(this.#leaderStats(id).descriptor, from)
    await store.change(id, [
      { store: to, role },
      { store: from, role: keeps ? 'learner' : 'none' },
    ])
  }

  #leaderStats(id: string): RangeStats {
    const found = this.#options.store.ranges().find(({ descriptor }) => descriptor.id === id)
    if (found?.leads === true) return found
    throw new BrokerError('NOT_LEADER', `The leader of range "${id}" has changed: try again`)
  }
}

/** Returns another voter that is caught up and can take over leadership, or null. */
function successorOf({ descriptor, lag, leads }: RangeStats): string | null {
  const voters = descriptor.replicas.filter(({ role }) => role === 'voter').map(({ store }) => store)
  return leads ? (voters.find((store) => (lag[store] ?? Number.POSITIVE_INFINITY) <= CAUGHT_UP) ?? null) : null
}

function hexOf(key: Uint8Array): string {
  return Buffer.from(key).toString('hex')
}
