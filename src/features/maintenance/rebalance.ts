import { BrokerError } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import { BackgroundTask } from '../../base/scheduling/background-task.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { Health } from '../../cluster/health.ts'
import type { Member } from '../../cluster/member-list.ts'
import type { NodeId } from '../../domain/ids.ts'
import type { RedirectControl, RedirectRequest } from '../../mqtt/index.ts'
import type * as proto from '../../rpc/generated/node.ts'
import { NoResponse, untilKnown } from '../../rpc/no-response.ts'
import {
  type Move,
  type NodeLoad,
  nextCheckMs,
  planDrainTargets,
  planMoves,
  REBALANCE_CHECK_MS,
} from './rebalance-plan.ts'

export interface RebalanceOptions {
  nodes: {
    load(node: NodeId): Promise<LoadReport>
    moveConnections(node: NodeId, order: RedirectRequest): Promise<MoveProgress>
  }
  members(): readonly Member[]
  connections(): number
  health(): Health
  /** Disconnects and redirects this node's MQTT clients. Null if this node serves no MQTT clients. */
  redirector: RedirectControl | null
  /** This node's `mqtt.rebalance` configuration. */
  settings: RebalanceSettings
  clock: Clock
  log: Logger
}

export interface RebalanceSettings {
  automatic: boolean
  spreadPercent: number
  perSecond: number
  reference: string | null
}

export type MoveProgress = proto.MoveProgress

/** A node's report on its connections. */
export type LoadReport = proto.Load

export interface RebalanceNode extends proto.RebalanceEntry {
  id: NodeId
}

export interface RebalanceInfo extends proto.Rebalance {
  nodes: RebalanceNode[]
}

/** The parameters of a rebalance. Null selects the value configured on the node that handles the request. */
export type RebalanceParameters = proto.RebalanceRequest

const PERCENT_MAX = 10_000
const PER_SECOND_MAX = 100_000
const REFERENCES_MAX = 256
const REFERENCE_CHARS_MAX = 256
const NOTHING_MOVES = { left: 0, moved: 0 }

/** Evens out client connections between nodes, on request or automatically. Any node can coordinate a rebalance. */
export class Rebalance {
  readonly #options: RebalanceOptions
  readonly #checks: BackgroundTask
  #excess = 0
  #waitMs = REBALANCE_CHECK_MS

  constructor(options: RebalanceOptions) {
    this.#options = options
    this.#checks = new BackgroundTask(
      options.clock,
      () => this.#autoRebalance(),
      (error) => {
        options.log.warn({ err: error }, 'Automatic rebalancing of client connections failed: will retry')
        return this.#waitMs
      },
    )
  }

  /** Starts the periodic check if automatic rebalancing is enabled. */
  start(): void {
    if (this.#options.settings.automatic && this.#options.redirector !== null) this.#checks.wake(this.#waitMs)
  }

  stop(): void {
    this.#checks.stop()
  }

  /**
   * Returns each node's connection count and how many connections a rebalance would move off it, without moving any.
   */
  async info(parameters: RebalanceParameters): Promise<RebalanceInfo> {
    return (await this.#plan(parameters)).info
  }

  /**
   * Orders the nodes with too many connections to move their excess to other nodes. Does not wait for the moves to
   * finish.
   */
  async begin(parameters: RebalanceParameters): Promise<RebalanceInfo> {
    const { info, moves } = await this.#plan(parameters)
    await Promise.all(
      moves.map(async (move) => {
        const node = info.nodes.find(({ id }) => id === move.from)!
        const { moving, error } = await this.#order(move, info.perSecond)
        Object.assign(node, { moving, error })
      }),
    )
    return info
  }

  /** Cancels the connection rebalance on all nodes. Throws UNAVAILABLE if one that may be running does not confirm it. */
  async cancel(): Promise<RebalanceInfo> {
    const confirmed = new Set<NodeId>()
    const unconfirmed = () => this.#serving().filter(({ id, stopped }) => !stopped && !confirmed.has(id))
    await untilKnown(this.#options.clock, 'cancel the rebalance on every node', async () => {
      await Promise.all(
        unconfirmed().map(async ({ id }) => {
          if ((await this.#order({ from: id, count: 0, keep: 0, to: [] }, 1)).error === null) confirmed.add(id)
        }),
      )
      return unconfirmed().length === 0 ? null : noResponseFrom(unconfirmed())
    })
    return await this.info({ spreadPercent: null, perSecond: null })
  }

  /**
   * Returns the nodes that should take over the clients of `node` when it is drained. Returns null if no other node
   * accepts clients now.
   */
  redirectTargetsFor(node: NodeId): Promise<RedirectRequest['to'] | null> {
    return untilKnown(this.#options.clock, 'find a node that is ready for more clients', async () => {
      const { serving, reports, loads } = await this.#loads()
      const targets = planDrainTargets(loads, node)
      const silent = serving.filter(
        ({ id, state }, i) => id !== node && state !== 'dead' && reports[i]!.connections === null,
      )
      return targets === null && silent.length > 0 ? noResponseFrom(silent) : targets
    })
  }

  async #plan(parameters: RebalanceParameters): Promise<{ info: RebalanceInfo; moves: Move[] }> {
    const { settings } = this.#options
    const spreadPercent = bounded('spreadPercent', parameters.spreadPercent ?? settings.spreadPercent, 0, PERCENT_MAX)
    const perSecond = bounded('perSecond', parameters.perSecond ?? settings.perSecond, 1, PER_SECOND_MAX)
    const { serving, reports, loads } = await this.#loads()
    const moves = planMoves(loads, spreadPercent)
    const nodes = serving.map(({ id, name }, i): RebalanceNode => {
      const { connections, moving, unready: error } = reports[i]!
      return { name, id, connections, moving, excess: moves.find(({ from }) => from === id)?.count ?? 0, error }
    })
    return { info: { nodes, spreadPercent, perSecond }, moves }
  }

  /**
   * Fetches the connection counts of all nodes that serve MQTT clients. The result's `loads` lists only the nodes that
   * are ready to take part in rebalancing connections.
   */
  async #loads() {
    const serving = this.#serving()
    const reports = await Promise.all(serving.map((member) => this.#queryNode(member)))
    const loads = serving.flatMap(({ id, name }, i): NodeLoad[] => {
      const { connections, reference, unready } = reports[i]!
      return connections === null || unready !== null ? [] : [{ id, name, connections, reference }]
    })
    return { serving, reports, loads }
  }

  #serving(): Member[] {
    return this.#options.members().filter(({ state, roles }) => state !== 'left' && roles.includes('mqtt'))
  }

  async #queryNode({
    id,
    name,
    state,
    stopped,
  }: Member): Promise<LoadReport | (Omit<LoadReport, 'connections'> & { connections: null })> {
    const silent = (unready: string) => {
      return { connections: null, reference: null, unready, moving: NOTHING_MOVES } as const
    }
    if (state === 'dead') return silent(stopped ? 'it is stopped' : 'it is dead')
    try {
      const report = await this.#options.nodes.load(id)
      return isLoadReport(report) ? report : silent('it sent an invalid response')
    } catch (error) {
      if (!(error instanceof BrokerError)) throw error
      return silent(error.message.replaceAll(id, name))
    }
  }

  async #order({ from, ...order }: Move, perSecond: number): Promise<{ moving: MoveProgress; error: string | null }> {
    try {
      return { moving: await this.#options.nodes.moveConnections(from, { ...order, perSecond }), error: null }
    } catch (error) {
      if (!(error instanceof BrokerError)) throw error
      return { moving: NOTHING_MOVES, error: error.message }
    }
  }

  // --- Request handlers and automatic rebalancing on this node

  localLoad(): LoadReport {
    const { connections, health, redirector, settings } = this.#options
    const { ready, reasons } = health()
    return {
      connections: connections(),
      reference: settings.reference,
      moving: redirector?.progress ?? NOTHING_MOVES,
      unready: ready ? null : `it is not ready: ${reasons[0]?.message ?? 'it is starting'}`,
    }
  }

  /**
   * Validates a request to move client connections off this node, and starts moving them. A count of 0 stops the move
   * in progress.
   */
  moveLocal(order: RedirectRequest): MoveProgress {
    const { redirector, log } = this.#options
    const given = parseOrder(order)
    if (redirector === null)
      throw new BrokerError('INVALID_ARGUMENT', 'Cannot move connections: this node serves no MQTT clients')
    if (given.count === 0) redirector.stop()
    else {
      redirector.begin(given)
      log.info(
        { count: given.count, perSecond: given.perSecond },
        'Rebalancing: moving connections to less loaded nodes',
      )
    }
    return redirector.progress
  }

  /**
   * Runs one automatic rebalance check. If this node has too many connections, it moves its own excess to other nodes.
   */
  async #autoRebalance(): Promise<number> {
    const { redirector, settings } = this.#options
    if (redirector!.progress.left > 0) return this.#waitMs
    const { moves } = await this.#plan({ spreadPercent: null, perSecond: null })
    const self = this.#options.members().find(({ self }) => self)!.id
    const own = moves.find(({ from }) => from === self)
    this.#waitMs = nextCheckMs(this.#excess, own?.count ?? 0, this.#waitMs)
    this.#excess = own?.count ?? 0
    if (own !== undefined) await this.#order(own, settings.perSecond)
    return this.#waitMs
  }
}

function noResponseFrom(members: readonly Member[]): NoResponse {
  return new NoResponse(members.map(({ name }) => ({ node: name })))
}

function bounded(name: string, value: number, min: number, max: number): number {
  if (Number.isInteger(value) && value >= min && value <= max) return value
  throw new BrokerError('INVALID_ARGUMENT', `"${name}" is ${value} and must be an integer from ${min} to ${max}`)
}

/** Validates a report received from another node. */
function isLoadReport(response: object): response is LoadReport {
  const { connections, reference, unready, moving } = response as Partial<LoadReport>
  return (
    isCount(connections) &&
    (reference === null || isReference(reference)) &&
    (unready === null || typeof unready === 'string') &&
    isCount(moving?.left) &&
    isCount(moving?.moved)
  )
}

function parseOrder(value: unknown): RedirectRequest {
  const { count, keep, perSecond, to } = (value ?? {}) as Partial<RedirectRequest>
  const known = isCount(count) && isCount(keep) && isCount(perSecond) && perSecond > 0 && perSecond <= PER_SECOND_MAX
  const places = Array.isArray(to) && to.length <= REFERENCES_MAX ? (to as RedirectRequest['to']) : null
  if (!known || places === null || !places.every((place) => isReference(place?.reference) && isCount(place.count))) {
    throw new BrokerError(
      'INVALID_ARGUMENT',
      'Cannot move connections: invalid request (bad count, rate or list of target nodes)',
    )
  }
  return { count, keep, perSecond, to: places.map(({ reference, count }) => ({ reference, count })) }
}

const isCount = (value: unknown): value is number => Number.isSafeInteger(value) && (value as number) >= 0

const isReference = (value: unknown): value is string =>
  typeof value === 'string' && value !== '' && value.length <= REFERENCE_CHARS_MAX
