import { BrokerError } from '../../base/errors.ts'
import type { HostId } from '../../base/ids.ts'
import type { Logger } from '../../base/logging.ts'
import type { Keeper } from '../../kv/controller/balance-controller.ts'
import type { MoveOrder, Mover } from '../../mqtt/index.ts'
import type { Control, Question } from '../../rpc/admin-rpc.ts'
import type { Names } from '../node-names.ts'

export interface DrainInfo {
  node: string
  id: HostId
  draining: boolean
  /** Clients that are still here. */
  connections: number
  /** Ranges that it leads and another node could. */
  leaders: number
  /** Ranges (at most 10) that lose their quorum if this node and all other drained nodes stop. Absent from older nodes. */
  quorumAtRisk?: string[] | undefined
}

export interface DrainOptions {
  control: Control
  names: Names
  keeper: Pick<Keeper, 'drain' | 'endDrain' | 'draining' | 'leadersToGive'>
  /** Null: this node serves no clients. */
  mover: Mover | null
  connections(): number
  quorumAtRisk?(): string[]
  /** Tells other nodes whether this one takes new clients. */
  announce(draining: boolean): void
  /** Where all clients of a node could go; null: nowhere. */
  placesFor(node: HostId): Promise<MoveOrder['to'] | null>
  /** Clients that are sent away a second, unless an operator says otherwise. */
  perSecond: number
  log: Logger
}

const ASK_DRAIN = 'drain'
const PER_SECOND_MAX = 100_000
/** After that what could not be handed over is left to the balancers. */
const HAND_OVER_MS_MAX = 10_000

type Told = Omit<DrainInfo, 'node' | 'id'>
type Order = Pick<MoveOrder, 'perSecond' | 'to'>

/**
 * A node before its maintenance: it leads nothing, takes no client, and sends those that it has to others at a bounded
 * rate. It keeps its replicas. Its next start ends that.
 */
export class Drain {
  readonly #options: DrainOptions

  constructor(options: DrainOptions) {
    this.#options = options
    options.control.handle(ASK_DRAIN, (question) => this.#obey(question))
  }

  info(node: string): Promise<DrainInfo> {
    return this.#ask(node, {})
  }

  /** @param perSecond null: as configured */
  async begin(node: string, perSecond: number | null): Promise<DrainInfo> {
    const { names, placesFor } = this.#options
    const id = names.find(node)
    const to = await placesFor(id)
    if (to === null) {
      const why = 'no other node that is ready could serve its clients'
      throw new BrokerError('CONFLICT', `Cannot drain ${names.of(id)}: ${why}`)
    }
    return await this.#ask(node, { order: { perSecond, to } })
  }

  /** It serves clients again, and gets leaders as the balancers see fit. */
  cancel(node: string): Promise<DrainInfo> {
    return this.#ask(node, { order: null })
  }

  /** @param order absent: it is only asked for */
  async #ask(node: string, more: { order?: object | null }): Promise<DrainInfo> {
    const { names, control } = this.#options
    const id = names.find(node)
    const told = (await control.ask(id, { ask: ASK_DRAIN, ...more })) as Told
    return { node: names.of(id), id, ...told }
  }

  // --- this node's part

  #obey({ order }: Question): Told {
    const { keeper, mover, connections, quorumAtRisk, announce, log } = this.#options
    if (order === null && keeper.draining) {
      keeper.endDrain()
      mover?.reopen()
      announce(false)
      log.info({}, 'An operator has ended the drain: clients are served again')
    } else if (order !== undefined && order !== null) {
      const way = this.#orderOf(order)
      void keeper.drain(HAND_OVER_MS_MAX)
      announce(true)
      mover?.empty(way)
      log.info({ perSecond: way.perSecond }, 'An operator drains this node: leaders and clients go to others')
    }
    return {
      draining: keeper.draining,
      connections: connections(),
      leaders: keeper.leadersToGive,
      quorumAtRisk: quorumAtRisk?.(),
    }
  }

  /** From another node, which may be of another version. */
  #orderOf(order: unknown): Order {
    const { perSecond, to } = order as { perSecond: unknown; to: unknown }
    const rate = perSecond ?? this.#options.perSecond
    const known = Number.isInteger(rate) && (rate as number) > 0 && (rate as number) <= PER_SECOND_MAX
    if (known && Array.isArray(to) && to.every(isPlace)) return { perSecond: rate as number, to }
    throw new BrokerError(
      'INVALID_ARGUMENT',
      `Cannot drain: "perSecond" must be an integer from 1 to ${PER_SECOND_MAX}`,
    )
  }
}

function isPlace(place: unknown): place is MoveOrder['to'][number] {
  const { reference, count } = (place ?? {}) as Record<string, unknown>
  return typeof reference === 'string' && Number.isSafeInteger(count)
}
