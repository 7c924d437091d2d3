import { BrokerError } from '../../base/errors.ts'
import type { NodeId } from '../../domain/ids.ts'
import type { Metadata } from '../underlay/index.ts'
import type { Agent, AgentEvent, AgentMember } from './contract.ts'
import type { EntryEvent, MemberView, Write } from './core/index.ts'
import { encodeMetadata } from './metadata.ts'

/** The operations of the gossip layer that a named group of nodes needs for service discovery. */
export interface AgentComponents {
  readonly self: NodeId
  members(agent: string): MemberView[]
  write(write: Write): void
  /** Decodes a member's metadata. Malformed bytes yield empty metadata. */
  decode(metadata: Uint8Array): Metadata
}

type MemberEvent = Extract<EntryEvent, { agent: string }>

/**
 * The local view of one gossip group: a named set of nodes, used for service discovery. It caches the member list, so
 * that `members()` is cheap.
 */
export class AgentGroup implements Agent {
  readonly name: string
  readonly #overlay: AgentComponents
  readonly #watchers = new Set<(event: AgentEvent) => void>()
  #members: readonly AgentMember[]

  constructor(name: string, overlay: AgentComponents) {
    this.name = name
    this.#overlay = overlay
    const members = overlay.members(name)
    this.#members = members.map(({ host, metadata }) => ({ host, metadata: overlay.decode(metadata) })).sort(byHost)
  }

  get joined(): boolean {
    return this.#overlay.members(this.name).some(({ host }) => host === this.#overlay.self)
  }

  members(): readonly AgentMember[] {
    return this.#members
  }

  join(metadata: Metadata): void {
    this.#overlay.write({ type: 'join', agent: this.name, metadata: encodeMetadata(metadata) })
  }

  update(metadata: Metadata): void {
    if (!this.joined) {
      throw new BrokerError(
        'INVALID_ARGUMENT',
        `Cannot update this node's metadata in gossip group "${this.name}": the node has not joined the group`,
      )
    }
    this.join(metadata)
  }

  leave(): void {
    this.#overlay.write({ type: 'leave', agent: this.name })
  }

  watch(watcher: (event: AgentEvent) => void): () => void {
    this.#watchers.add(watcher)
    return () => this.#watchers.delete(watcher)
  }

  /** Applies a change of this gossip group's membership and notifies the watchers. */
  applyEvent(event: MemberEvent): void {
    const { host } = event
    const others = this.#members.filter((member) => member.host !== host)
    if (event.type === 'member-left') {
      this.#members = others
      return this.#notify({ type: 'left', host })
    }
    const member: AgentMember = { host, metadata: this.#overlay.decode(event.metadata) }
    this.#members = [...others, member].sort(byHost)
    this.#notify({ type: event.type === 'member-joined' ? 'joined' : 'changed', member })
  }

  #notify(event: AgentEvent): void {
    for (const watcher of this.#watchers) watcher(event)
  }
}

function byHost(a: AgentMember, b: AgentMember): number {
  return a.host < b.host ? -1 : 1
}
