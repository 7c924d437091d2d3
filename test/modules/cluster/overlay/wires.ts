import { seededRandom } from '../../../../src/base/time/clock.ts'
import {
  type Input,
  LAN,
  OverlayCore,
  type OverlayEvent,
  type OverlayOptions,
  type Payload,
} from '../../../../src/cluster/overlay/core/index.ts'
import type { Message } from '../../../../src/cluster/overlay/core/message.ts'
import { decodePayload } from '../../../../src/cluster/overlay/core/wire.ts'
import type { NodeId } from '../../../../src/domain/ids.ts'
import { bytes } from './sim-overlay.ts'

/**
 * Overlay state machines connected directly, without an underlay. Payloads arrive immediately, and the test advances
 * time.
 */
export class Wires {
  nowMs = 0
  readonly nodes: WiredNode[] = []
  /** What was sent, oldest first. */
  readonly sent: { from: NodeId; to: NodeId; bytes: Uint8Array; messages: Message[] }[] = []
  /** Returns false to drop a payload. */
  passes: (from: NodeId, to: NodeId) => boolean = () => true
  readonly options: Partial<OverlayOptions>
  readonly random = seededRandom(1)

  constructor(count: number, options: Partial<OverlayOptions> = {}) {
    this.options = options
    for (let index = 0; index < count; index++) this.nodes.push(new WiredNode(this, `h${index}` as NodeId, 1))
    for (const node of this.nodes) for (const other of this.nodes) if (other !== node) node.up(other)
  }

  node(id: NodeId): WiredNode | undefined {
    return this.nodes.find((node) => node.id === id)
  }

  run(ms: number): void {
    const endMs = this.nowMs + ms
    for (;;) {
      const next = this.nodes.reduce((a, b) => (a.core.deadlineMs() <= b.core.deadlineMs() ? a : b))
      if (next.core.deadlineMs() > endMs) break
      this.nowMs = Math.max(this.nowMs, next.core.deadlineMs())
      next.step({ type: 'tick' })
    }
    this.nowMs = endMs
  }

  deliver(from: WiredNode, payloads: readonly Payload[]): void {
    for (const { to, bytes: payload } of payloads) {
      this.sent.push({ from: from.id, to, bytes: payload, messages: decodePayload(payload)!.messages })
      if (this.passes(from.id, to)) this.node(to)?.step({ type: 'payload', from: from.id, payload })
    }
  }
}

export class WiredNode {
  readonly id: NodeId
  readonly generation: number
  readonly core: OverlayCore
  readonly events: OverlayEvent[] = []
  readonly #wires: Wires

  constructor(wires: Wires, id: NodeId, generation: number) {
    this.#wires = wires
    this.id = id
    this.generation = generation
    const { random } = wires
    this.core = new OverlayCore({ options: { ...LAN, ...wires.options }, random, host: id, generation }, this.#now())
  }

  step(input: Input): void {
    this.core.step(input, this.#now())
    const { payloads, events } = this.core.ready()
    this.events.push(...events)
    this.#wires.deliver(this, payloads)
  }

  up(other: { id: NodeId; generation: number }): void {
    this.step({ type: 'host-up', host: other.id, generation: other.generation })
  }

  down(other: { id: NodeId }): void {
    this.step({ type: 'host-down', host: other.id })
  }

  join(agent: string, metadata = ''): void {
    this.step({ type: 'join', agent, metadata: bytes(metadata) })
  }

  set(key: string, value = ''): void {
    this.step({ type: 'set', key, value: bytes(value) })
  }

  /** Events since the last call, without values. */
  takeEvents(): string[] {
    return this.events.splice(0).map((event) => {
      if ('agent' in event) return `${event.type} ${event.agent} ${event.host}`
      return `${event.type} ${event.key}${'host' in event ? ` ${event.host}` : ''}`
    })
  }

  #now(): { monotonicMs: number; wallMs: number } {
    return { monotonicMs: this.#wires.nowMs, wallMs: 1_000_000_000_000 + this.#wires.nowMs }
  }
}
