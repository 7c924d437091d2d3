import { BrokerError, type ErrorCode } from '../../base/errors.ts'
import type { MetricSink, MetricSource } from '../../base/metrics.ts'
import { BackgroundTask } from '../../base/scheduling/background-task.ts'
import type { Clock, Random } from '../../base/time/clock.ts'
import type { Metadata, UnderlayNotice, UnderlayPort } from '../underlay/index.ts'
import { AgentGroup } from './agent-group.ts'
import type { Agent, HintEvent, Hints, KeyEvent, Keys } from './contract.ts'
import {
  type Input,
  LAN,
  OverlayCore,
  type OverlayEvent,
  type OverlayOptions,
  type Refusal,
  type Write,
} from './core/index.ts'
import { decodeMetadata } from './metadata.ts'
import { collectOverlay } from './metrics.ts'

export interface OverlaySetup {
  /**
   * The SWIM membership layer, through which the gossiped application state is sent. It must already be started. No
   * other component may receive application messages from it.
   */
  underlay: UnderlayPort
  clock: Clock
  random: Random
  /** Overrides of the gossip layer's default options (`LAN`), for tests. */
  options?: Partial<OverlayOptions>
}

const REFUSALS: Readonly<Record<Refusal, [ErrorCode, string]>> = {
  key: ['INVALID_ARGUMENT', 'names must be 1 to 256 bytes of well-formed text'],
  value: ['INVALID_ARGUMENT', 'gossiped values may be at most 16 KiB, and expiring values (hints) 1 KiB'],
  ttl: ['INVALID_ARGUMENT', 'the time to live of an expiring gossip entry must be from 1 ms to 1 h'],
  full: ['QUOTA_EXCEEDED', 'a node may publish at most 1 MiB and 8,192 keys; delete some'],
}

/** A set of watchers, each of which receives the events for keys with its prefix. */
class PrefixWatchers<Event extends { key: string }> {
  readonly #watchers = new Set<{ prefix: string; watcher: (event: Event) => void }>()

  add(prefix: string, watcher: (event: Event) => void): () => void {
    const entry = { prefix, watcher }
    this.#watchers.add(entry)
    return () => this.#watchers.delete(entry)
  }

  notify(event: Event): void {
    for (const { prefix, watcher } of this.#watchers) if (event.key.startsWith(prefix)) watcher(event)
  }
}

/**
 * The overlay: it replicates application state to all nodes by gossip, on top of SWIM membership (the underlay). It
 * offers three kinds of state: groups for service discovery (agents), keys that belong to one node, and values that
 * expire (hints).
 *
 * A write is visible locally right away, and on other nodes after a short delay. Watchers receive events in order, even
 * if a watcher causes further events.
 */
export class Overlay implements MetricSource {
  readonly keys: Keys
  readonly hints: Hints
  readonly #underlay: UnderlayPort
  readonly #clock: Clock
  readonly #core: OverlayCore
  readonly #agents = new Map<string, AgentGroup>()
  readonly #keyWatchers = new PrefixWatchers<KeyEvent>()
  readonly #hintWatchers = new PrefixWatchers<HintEvent>()
  readonly #unwatch: () => void
  #events: OverlayEvent[] = []
  #dispatching = false
  #metadataMalformed = 0
  #wakeAtMs = Number.POSITIVE_INFINITY
  readonly #ticks: BackgroundTask

  constructor(setup: OverlaySetup) {
    const { underlay, clock, random } = setup
    this.#underlay = underlay
    this.#clock = clock
    this.#ticks = new BackgroundTask(clock, () => {
      this.#wakeAtMs = Number.POSITIVE_INFINITY
      this.#step({ type: 'tick' })
    })
    const { id: host, generation } = underlay.self
    this.#core = new OverlayCore({ options: { ...LAN, ...setup.options }, random, host, generation }, this.#now())
    this.keys = {
      set: (key, value) => this.#write({ type: 'set', key, value: value.slice() }),
      delete: (key) => this.#write({ type: 'delete', key }),
      get: (owner, key) => this.#core.get(owner, key),
      entries: (prefix) => this.#core.keys(prefix),
      watch: (prefix, watcher) => this.#keyWatchers.add(prefix, watcher),
    }
    this.hints = {
      set: (key, value, ttlMs) => this.#write({ type: 'set-hint', key, value: value.slice(), ttlMs }),
      delete: (key) => this.#write({ type: 'delete-hint', key }),
      get: (key) => this.#core.hint(key),
      entries: (prefix) => this.#core.hints(prefix),
      watch: (prefix, watcher) => this.#hintWatchers.add(prefix, watcher),
    }
    for (const { id, generation: other, state } of underlay.members()) {
      if (state === 'alive' || state === 'suspect') this.#step({ type: 'host-up', host: id, generation: other })
    }
    this.#unwatch = underlay.on((notice) => {
      const input = toMembershipInput(notice)
      if (input !== null) this.#step(input)
    })
    underlay.onPayload((from, payload) => this.#step({ type: 'payload', from, payload }))
    this.#scheduleTick()
  }

  /** Returns the service discovery group with this name. Repeated calls return the same object. */
  agent(name: string): Agent {
    const known = this.#agents.get(name)
    if (known !== undefined) return known
    const agent = new AgentGroup(name, {
      self: this.#underlay.self.id,
      members: (agent) => this.#core.members(agent),
      write: (write) => this.#write(write),
      decode: (metadata) => this.#decode(metadata),
    })
    this.#agents.set(name, agent)
    return agent
  }

  /** Stops gossiping state. Other nodes keep this node's gossiped entries until SWIM reports it as dead or left. */
  stop(): void {
    this.#ticks.stop()
    this.#unwatch()
  }

  collect(sink: MetricSink): void {
    collectOverlay(this.#core, this.#metadataMalformed, sink)
  }

  #write(write: Write): void {
    if (this.#ticks.isStopped) return
    const refusal = this.#core.refuses(write)
    if (refusal === null) return this.#step(write)
    const [code, rule] = REFUSALS[refusal]
    const name = 'agent' in write ? write.agent : write.key
    throw new BrokerError(code, `Cannot ${write.type} "${name.slice(0, 64)}" on the overlay: ${rule}`)
  }

  #decode(bytes: Uint8Array): Metadata {
    const metadata = decodeMetadata(bytes)
    if (metadata !== null) return metadata
    this.#metadataMalformed++
    return new Map()
  }

  #step(input: Input): void {
    if (this.#ticks.isStopped) return
    this.#core.step(input, this.#now())
    const { payloads, events } = this.#core.ready()
    for (const { to, bytes } of payloads) this.#underlay.sendPayload(to, bytes)
    this.#scheduleTick()
    this.#events.push(...events)
    this.#dispatchEvents()
  }

  #scheduleTick(): void {
    const deadlineMs = this.#core.deadlineMs()
    if (deadlineMs === this.#wakeAtMs) return
    this.#wakeAtMs = deadlineMs
    this.#ticks.cancel()
    this.#ticks.hurry(Math.max(0, Math.ceil(deadlineMs - this.#clock.monotonic())))
  }

  #dispatchEvents(): void {
    if (this.#dispatching) return
    this.#dispatching = true
    try {
      for (let event = this.#events.shift(); event !== undefined; event = this.#events.shift()) this.#dispatch(event)
    } finally {
      this.#dispatching = false
    }
  }

  #dispatch(event: OverlayEvent): void {
    switch (event.type) {
      case 'member-joined':
      case 'member-changed':
      case 'member-left':
        return this.#agents.get(event.agent)?.applyEvent(event)
      case 'key-set':
        return this.#keyWatchers.notify({ type: 'set', host: event.host, key: event.key, value: event.value })
      case 'key-deleted':
        return this.#keyWatchers.notify({ type: 'deleted', host: event.host, key: event.key })
      case 'hint-set':
        return this.#hintWatchers.notify({ type: 'set', key: event.key, value: event.value, by: event.by })
      case 'hint-deleted':
        return this.#hintWatchers.notify({ type: 'deleted', key: event.key })
    }
  }

  #now(): { monotonicMs: number; wallMs: number } {
    return { monotonicMs: this.#clock.monotonic(), wallMs: this.#clock.now() }
  }
}

type MembershipInput = Extract<Input, { type: 'host-up' | 'host-down' }>

/**
 * Translates a SWIM membership event into an input for the state machine that replicates gossiped state. Returns null
 * if the event is irrelevant. Suspect members count as up.
 */
function toMembershipInput(notice: UnderlayNotice): MembershipInput | null {
  switch (notice.type) {
    case 'joined':
    case 'alive':
    case 'suspect':
    case 'dead':
    case 'left':
    case 'restarted':
    case 'changed':
    case 'forgotten': {
      const { id: host, generation, state } = notice.host
      return state === 'alive' || state === 'suspect'
        ? { type: 'host-up', host, generation }
        : { type: 'host-down', host }
    }
    default:
      return null
  }
}
