import type {
  Address,
  MemberRecord,
  MemberState,
  UnderlayMember,
  UnderlayNotice,
  UnderlayPort,
} from '../../../../../src/cluster/underlay/index.ts'
import type { NodeId } from '../../../../../src/domain/ids.ts'

/** An underlay whose membership the test controls. Payloads are passed directly to the other fakes. */
export class FakeUnderlay implements UnderlayPort {
  readonly self: MemberRecord
  readonly cluster = null
  readonly sent: { to: NodeId; payload: Uint8Array }[] = []
  peers = new Map<NodeId, FakeUnderlay>()
  readonly #members = new Map<NodeId, UnderlayMember>()
  readonly #listeners = new Set<(notice: UnderlayNotice) => void>()
  #receiver: (from: NodeId, payload: Uint8Array) => void = () => {}

  constructor(id: string, generation = 1) {
    this.self = recordOf(id, generation)
  }

  members(): UnderlayMember[] {
    return [...this.#members.values()]
  }

  member(host: NodeId): UnderlayMember | null {
    return this.#members.get(host) ?? null
  }

  on(listener: (notice: UnderlayNotice) => void): () => void {
    this.#listeners.add(listener)
    return () => this.#listeners.delete(listener)
  }

  onPayload(receiver: (from: NodeId, payload: Uint8Array) => void): void {
    this.#receiver = receiver
  }

  sendPayload(to: NodeId, payload: Uint8Array): void {
    this.sent.push({ to, payload })
    this.peers.get(to)?.receive(this.self.id, payload)
  }

  receive(from: NodeId, payload: Uint8Array): void {
    this.#receiver(from, payload)
  }

  get listeners(): number {
    return this.#listeners.size
  }

  setMetadata(): void {}
  probeNext(): void {}

  /** Sets a member's state and emits the notice. */
  sees(
    id: string,
    state: MemberState,
    type: 'joined' | 'alive' | 'suspect' | 'dead' | 'left' | 'restarted',
    generation = 1,
  ): void {
    const host: UnderlayMember = { ...recordOf(id, generation), state, stateIncarnation: 1 }
    this.#members.set(host.id, host)
    const by = this.self.id
    const notice = { type, host, previous: host, by } as UnderlayNotice
    for (const listener of this.#listeners) listener(notice)
  }
}

function recordOf(id: string, generation: number): MemberRecord {
  return { id: id as NodeId, incarnation: 1, generation, address: '127.0.0.1:1' as Address, metadata: new Map() }
}
