import { decodePresence, type PresenceState } from '../../../src/domain/presence.ts'
import type { Faults } from './faults.ts'
import { Violation } from './history.ts'
import { oneOf } from './plan.ts'
import { PERSISTENT_SESSION, ScriptedClient } from './scripted-client.ts'
import { PRESENCE_TENANT } from './setup.ts'
import type { BrokerWorld } from './world.ts'

const DEVICES = ['d1', 'd/2', 'd+3', 'd#4', 'd%5', 'z6']
const ACT_MS = 120
const POLL_MS = 200
const username = `${PRESENCE_TENANT}/u`

interface Link {
  client: ScriptedClient
  isAccepted: boolean
}

/** One subscriber of all states, which reconnects whenever its connection ends. */
class Watcher {
  readonly name: string
  readonly isPersistent: boolean
  /** The newest state of each client. A clean session starts without any on each connection. */
  readonly states = new Map<string, PresenceState>()
  client: ScriptedClient | null = null
  sinceMs = 0
  isSubscribed = false
  readonly #it: BrokerWorld
  readonly #filter: string
  /** A group member's states, by client id and version, each with the connection that received it first. */
  readonly #received = new Map<string, ScriptedClient>()

  constructor(it: BrokerWorld, name: string, filter: string, isPersistent: boolean) {
    this.#it = it
    this.name = name
    this.#filter = filter
    this.isPersistent = isPersistent
  }

  async reconnect(): Promise<void> {
    const { world, up } = this.#it
    if (up.length === 0 || this.client?.closed === false) return
    const client = new ScriptedClient(this.#it, oneOf(world.random, up))
    this.client = client
    this.sinceMs = world.elapsedMs
    if (!this.isPersistent) {
      this.states.clear()
      this.isSubscribed = false
    }
    const versions = new Map<string, number>()
    client.onPublish = ({ payload, dup }) => {
      if (this.client !== client) return
      const state = decodePresence(payload as Buffer)!
      const newest = this.states.get(state.clientId)
      // MQTT makes a resumed session repeat unacknowledged messages, which may be older than the newest one seen.
      const floor = (dup || this.#isRedelivered(state, client) ? versions.get(state.clientId) : newest?.version) ?? 0
      if (state.version < floor) this.#fail(`received version ${state.version} of ${state.clientId} after ${floor}`)
      if (state.version === newest?.version && state.online !== newest.online) this.#fail('saw one version change')
      versions.set(state.clientId, state.version)
      if (state.version >= (newest?.version ?? 0)) this.states.set(state.clientId, state)
      else this.#it.count('excused: older presence state redelivered')
      this.#it.count('presence states')
    }
    const { code } = await client.connect(this.name, { username, ...(this.isPersistent && PERSISTENT_SESSION) })
    if (code === 0 && !this.isSubscribed) this.isSubscribed = (await client.subscribe(this.#filter)).code === 1
  }

  /** A group redelivers an unacknowledged message as a new PUBLISH, without DUP. */
  #isRedelivered({ clientId, version }: PresenceState, client: ScriptedClient): boolean {
    if (!this.#filter.startsWith('$share/')) return false
    const key = `${version} ${clientId}`
    if (!this.#received.has(key)) this.#received.set(key, client)
    return this.#received.get(key) !== client
  }

  #fail(what: string): void {
    this.#it.world.fail(new Violation(`M12: ${this.name} ${what}`))
  }
}

/** Makes devices connect, move and leave, and checks what the subscribers of their presence see (M12). */
export class PresenceCheck {
  readonly #it: BrokerWorld
  readonly #watchers: Watcher[]
  /** Every connection of each device. */
  readonly #links = new Map(DEVICES.map((id) => [id, [] as Link[]]))
  #isActing = true

  /** Resolves when the persistent subscribers have their SUBACKs, so that they are owed every state. */
  static async start(it: BrokerWorld): Promise<PresenceCheck> {
    const check = new PresenceCheck(it)
    check.#keepWatching()
    await it.world.runUntil(() => check.#watchers.every(({ isSubscribed }) => isSubscribed), 60_000)
    check.#act()
    return check
  }

  private constructor(it: BrokerWorld) {
    this.#it = it
    this.#watchers = [
      new Watcher(it, 'clean', '$presence/+', false),
      new Watcher(it, 'persistent', '$presence/+', true),
      new Watcher(it, 'member', '$share/g/$presence/+', true),
    ]
  }

  /** Call it when the faults have ended. A clean subscriber reconnects if it may have missed a state, because a node died or considered its node dead. */
  settle(faults: Faults): void {
    this.#isActing = false
    for (const { isPersistent, sinceMs, client } of this.#watchers) {
      if (isPersistent || !faults.broken(sinceMs, this.#it.world.elapsedMs)) continue
      const { machines, nodeLosses, world } = this.#it
      const mayHaveMissed = machines.some(
        (from) =>
          nodeLosses.diedBetween(from, sinceMs, world.elapsedMs) ||
          nodeLosses.consideredDead(from, client!.line.machine, { fromMs: sinceMs, untilMs: world.elapsedMs }),
      )
      if (!mayHaveMissed) continue
      this.#it.count('excused: clean presence subscriber reconnected after a fault')
      client!.leave('cut')
    }
  }

  /** Describes a subscriber whose last state of a device is not true, or returns null. */
  wrong(): string | null {
    for (const [id, links] of this.#links) {
      const open = links.filter(({ client }) => !client.closed)
      if (open.some(({ isAccepted }) => !isAccepted)) return `M12: ${id} has no CONNACK`
      const isOnline = open.length > 0
      const isKnown = isOnline || links.some(({ isAccepted }) => isAccepted)
      for (const { name, states } of this.#watchers) {
        const state = states.get(id)
        if (state === undefined ? !isKnown : state.online === isOnline) continue
        return `M12: ${id} is ${isOnline ? 'online' : 'offline'}, but ${name} last saw ${JSON.stringify(state)}`
      }
    }
    return null
  }

  #keepWatching(): void {
    const { random, clock } = this.#it.world
    if (this.#isActing && random.below(8) === 0) oneOf(random, this.#watchers).client?.leave('cut')
    for (const watcher of this.#watchers) void watcher.reconnect()
    clock.after(POLL_MS, () => this.#keepWatching())
  }

  #act(): void {
    if (!this.#isActing) return
    const { world, up } = this.#it
    const { random } = world
    const id = oneOf(random, DEVICES)
    const links = this.#links.get(id)!
    const action = oneOf(random, ['clean', 'persistent', 'clean start', 'disconnect', 'cut'] as const)
    if (action === 'disconnect' || action === 'cut') links.at(-1)?.client.leave(action)
    else if (up.length > 0) {
      const machine = oneOf(random, up)
      const link = { client: new ScriptedClient(this.#it, machine), isAccepted: false }
      links.push(link)
      const session = action === 'clean' ? {} : { ...PERSISTENT_SESSION, clean: action === 'clean start' }
      void link.client.connect(id, { username, ...session }).then(({ code }) => {
        link.isAccepted = code === 0
      })
    }
    world.clock.after(random.below(2 * ACT_MS), () => this.#act())
  }
}
