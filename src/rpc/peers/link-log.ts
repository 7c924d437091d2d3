import type { NodeId } from '../../domain/ids.ts'
import type { DiscardReason, LinkKind, LinkState } from '../contract.ts'
import type { PeersOptions } from './context.ts'

/**
 * How long a link to a peer may stay down before a warning is logged. The delay is needed because a peer that stops
 * cleanly closes its links just before it announces the stop.
 */
export const LINK_DOWN_WARN_MS = 5_000

/**
 * Logs the state changes of one outgoing RPC connection to a peer. Because peers restart routinely, a warning is logged
 * only if the connection stays down and the peer has not announced a stop.
 *
 * The peer's id is logged in the field `host`, which makes the logger show the node's name instead.
 */
export class LinkLog {
  readonly #options: Pick<PeersOptions, 'log' | 'clock' | 'hasStopped'>
  readonly #host: NodeId
  readonly #kind: LinkKind
  readonly #addressOf: () => string
  #isOpen = false
  // The fields below track what has been seen and logged since the connection to the peer was lost. They are reset when
  // it reconnects.
  #downSinceMs: number | null = null
  #sawStop = false
  #warnedDown = false
  #warnedRefused = false
  #warnedBlackHole = false

  constructor(
    options: Pick<PeersOptions, 'log' | 'clock' | 'hasStopped'>,
    host: NodeId,
    kind: LinkKind,
    addressOf: () => string,
  ) {
    this.#options = options
    this.#host = host
    this.#kind = kind
    this.#addressOf = addressOf
  }

  stateChanged(state: LinkState): void {
    const { log } = this.#options
    const fields = { host: this.#host, kind: this.#kind }
    const wasOpen = this.#isOpen
    this.#isOpen = state === 'open'
    if (state === 'open') {
      this.#downSinceMs = null
      this.#sawStop = false
      this.#warnedDown = false
      this.#warnedRefused = false
      this.#warnedBlackHole = false
      log.info(fields, `Connected to node ${this.#host}`)
      return
    }
    // The state `idle` means that this node closed the connection on purpose, so there is nothing to log.
    if (state === 'idle') return
    if (wasOpen) log.info(fields, `Connection to node ${this.#host} closed: reconnecting`)
    if (this.#hasStopped()) {
      this.#sawStop = true
      this.#downSinceMs = null
    } else if (state === 'waiting') this.#attemptFailed()
    if (state === 'refused' && !this.#warnedRefused) {
      this.#warnedRefused = true
      log.warn(
        fields,
        `Node ${this.#host} refused the RPC handshake: check that no other node has its address ` +
          `${this.#addressOf()} (cluster.advertise, rpc.advertise)`,
      )
    }
  }

  blackHole(): void {
    if (this.#warnedBlackHole) return
    this.#warnedBlackHole = true
    this.#options.log.warn(
      { host: this.#host, kind: this.#kind },
      `Connections to node ${this.#host} open, but carry no data: check the MTU of the path, which may drop large packets`,
    )
  }

  /**
   * Logs that one-way RPC messages were discarded because the RPC session with the peer ended before it acknowledged
   * them. The log level is info if the peer stopped cleanly, and warn otherwise.
   */
  discarded(messages: number, reason: DiscardReason): void {
    const level = this.#sawStop || this.#hasStopped() ? 'info' : 'warn'
    const fields = { host: this.#host, kind: this.#kind, messages, reason }
    this.#options.log[level](fields, `Discarded unacknowledged messages for node ${this.#host}`)
  }

  #attemptFailed(): void {
    const { log, clock } = this.#options
    const nowMs = clock.monotonic()
    this.#downSinceMs ??= nowMs
    const downMs = Math.round(nowMs - this.#downSinceMs)
    if (this.#warnedDown || downMs < LINK_DOWN_WARN_MS) return
    this.#warnedDown = true
    log.warn(
      { host: this.#host, kind: this.#kind, downMs },
      `Cannot connect to node ${this.#host}: check that it is running and that its RPC address ${this.#addressOf()} is reachable (rpc.port, rpc.advertise)`,
    )
  }

  #hasStopped(): boolean {
    return this.#options.hasStopped?.(this.#host) ?? false
  }
}
