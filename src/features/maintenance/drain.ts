import type { Output } from '../../api/schema.ts'
import { BrokerError } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import type { NodeNames } from '../../cluster/node-names.ts'
import type { NodeId } from '../../domain/ids.ts'
import type { BalanceController } from '../../kv/controller/balance-controller.ts'
import type { RedirectRequest } from '../../mqtt/index.ts'
import type { DepartureControl } from './departure.ts'
import type { DRAIN } from './schemas.ts'

export type DrainInfo = Output<typeof DRAIN> & { id: NodeId }

export type DrainStatus = Omit<DrainInfo, 'node' | 'id'>

/**
 * A request about draining a node for maintenance. An object starts the drain, and gives the rate and the nodes to
 * redirect clients to. Null cancels the drain. Undefined only reads its status.
 */
export type DrainAction = { perSecond: number | null; to: RedirectRequest['to'] } | null | undefined

export interface DrainOptions {
  nodes: { updateDrain(node: NodeId, action: DrainAction): Promise<DrainStatus> }
  names: NodeNames
  balanceController: Pick<BalanceController, 'drain' | 'endDrain' | 'draining' | 'leadersToTransfer'>
  /** Disconnects and redirects this node's MQTT clients. Null if this node serves no MQTT clients. */
  departure: DepartureControl | null
  connections(): number
  /** Whether the node refuses clients because it is slow. It then keeps doing so when a drain is cancelled. */
  isEvicting?(): boolean
  quorumAtRisk?(): string[]
  /** Why an MQTT port that should be open is not. */
  portProblem?(): string | undefined
  /** Advertises to the other nodes whether this node is draining. */
  announce(draining: boolean): void
  /**
   * Returns the addresses of the other nodes to which a draining node's clients can be redirected, or null if no other
   * node can take them.
   */
  redirectTargetsFor(node: NodeId): Promise<RedirectRequest['to'] | null>
  /** The default number of clients that a draining node disconnects per second. */
  perSecond: number
  log: Logger
}

const PER_SECOND_MAX = 100_000
/**
 * How long a drain tries to transfer the node's Raft leaderships, in ms. The balancers move any that remain afterwards.
 */
const HAND_OVER_MS_MAX = 10_000

type Order = Pick<RedirectRequest, 'perSecond' | 'to'>

/**
 * Drains a node for maintenance. The node transfers its range leaderships, and its clients leave as {@link Departure}
 * describes. It keeps its replicas. A restart ends the drain.
 */
export class Drain {
  readonly #options: DrainOptions

  constructor(options: DrainOptions) {
    this.#options = options
  }

  info(node: string): Promise<DrainInfo> {
    return this.#request(node, undefined)
  }

  /** @param perSecond clients to disconnect per second, or null for the configured rate */
  async begin(node: string, perSecond: number | null): Promise<DrainInfo> {
    const { names, redirectTargetsFor } = this.#options
    const id = names.find(node)
    if (perSecond !== null) checkRate(perSecond)
    const to = await redirectTargetsFor(id)
    if (to === null) {
      const why = 'no other node is ready to serve its clients'
      throw new BrokerError('CONFLICT', `Cannot drain ${names.of(id)}: ${why}`)
    }
    return await this.#request(node, { perSecond, to })
  }

  /** Ends the drain. The node accepts clients again, and the balancers may give it leaderships. */
  cancel(node: string): Promise<DrainInfo> {
    return this.#request(node, null)
  }

  async #request(node: string, action: DrainAction): Promise<DrainInfo> {
    const { names, nodes } = this.#options
    const id = names.find(node)
    return { node: names.of(id), id, ...(await nodes.updateDrain(id, action)) }
  }

  /** Starts, cancels or reads the drain of this node. A cancellation resolves when clients can connect again. */
  async updateLocal(order: DrainAction): Promise<DrainStatus> {
    const { balanceController, departure, connections, isEvicting, quorumAtRisk, announce, log } = this.#options
    if (order === null && balanceController.draining) {
      balanceController.endDrain()
      if (isEvicting?.()) log.info({}, 'Drain cancelled: still refusing clients, because this node is slow')
      else {
        const reopened = departure?.reopen()
        announce(false)
        await reopened
        log.info({}, 'Drain cancelled: accepting clients again')
      }
    } else if (order !== undefined && order !== null) {
      const parsed = this.#parseOrder(order)
      void balanceController.drain(HAND_OVER_MS_MAX)
      announce(true)
      departure?.drain(parsed)
      log.info({ perSecond: parsed.perSecond }, 'Drain started: moving range leaderships and clients to other nodes')
    }
    const problem = order === null ? this.#options.portProblem?.() : undefined
    if (problem !== undefined)
      throw new BrokerError('CONFLICT', `The drain is cancelled, but an MQTT port stays closed for now: ${problem}`)
    return {
      draining: balanceController.draining,
      inNotice: departure?.isInNotice,
      connections: connections(),
      leaders: balanceController.leadersToTransfer,
      quorumAtRisk: quorumAtRisk?.(),
    }
  }

  /**
   * Validates the disconnect rate and redirect targets of a drain request. It comes from another node, which may run a
   * different version.
   */
  #parseOrder(order: unknown): Order {
    const { perSecond, to } = order as { perSecond: unknown; to: unknown }
    const rate = perSecond ?? this.#options.perSecond
    checkRate(rate)
    if (Array.isArray(to) && to.every(isTarget)) return { perSecond: rate, to }
    throw new BrokerError('INVALID_ARGUMENT', 'Cannot drain: the list of target nodes is invalid')
  }
}

function checkRate(rate: unknown): asserts rate is number {
  if (typeof rate === 'number' && Number.isInteger(rate) && rate > 0 && rate <= PER_SECOND_MAX) return
  throw new BrokerError('INVALID_ARGUMENT', `Cannot drain: "perSecond" must be an integer from 1 to ${PER_SECOND_MAX}`)
}

function isTarget(target: unknown): target is RedirectRequest['to'][number] {
  const { reference, count } = (target ?? {}) as Record<string, unknown>
  return typeof reference === 'string' && Number.isSafeInteger(count)
}
