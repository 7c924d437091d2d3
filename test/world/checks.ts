import type { Device, Subscription } from './device.ts'
import type { Faults } from './faults.ts'
import { GROUP, type Ledger, matches, type Publish } from './ledger.ts'
import { MEET_MS } from './ownership.ts'
import type { BrokerWorld } from './world.ts'

/** What is on its way within the cluster arrives within this, while nothing is wrong. */
const SPREAD_MS = 2_000

/** The nine promises of MQTT over all clients, as far as a single packet does not show them. */
export class Checks {
  readonly #it: BrokerWorld
  readonly #ledger: Ledger
  readonly #faults: Faults
  readonly #devices: readonly Device[]

  constructor(it: BrokerWorld, ledger: Ledger, faults: Faults, devices: readonly Device[]) {
    this.#it = it
    this.#ledger = ledger
    this.#faults = faults
    this.#devices = devices
    it.metMs = () => faults.metMs
    it.apartUntilMs = () => faults.apartUntilMs
  }

  /** What somebody should have by now, and has not; null: nothing. */
  missing(): string | null {
    for (const device of this.#devices) {
      const { overdue } = device.session
      if (overdue !== undefined) return `M5: ${device.name} has something older than message ${overdue.number}`
      for (const subscription of device.subscriptions) {
        if (subscription.untilMs !== Number.POSITIVE_INFINITY || subscription.qos === 0) continue
        const lacks = this.#missingOf(device, subscription)
        if (lacks !== null) return lacks
      }
    }
    return this.#missingOfGroups() ?? this.#missingWill() ?? this.#twice()
  }

  /** M4: of several connections of a client one is left, some time after the nodes have met. */
  #twice(): string | null {
    for (const device of this.#devices) {
      const open = device.links.filter(({ state, ownsSinceMs }) => state === 'open' && ownsSinceMs !== null)
      if (open.length < 2) continue
      const what = `M4: ${open.map(({ name }) => name).join(' and ')} are there`
      const sinceMs = this.#ledger.nowMs - Math.max(...open.map(({ connectedMs }) => connectedMs))
      if (Math.min(sinceMs, this.#faults.metMs) > MEET_MS) device.fail(what)
      return what
    }
    return null
  }

  /** M1: what was accepted after the SUBACK is there. */
  #missingOf(device: Device, subscription: Subscription): string | null {
    if (subscription.filter.startsWith('$share')) return null
    for (const publish of this.#ledger.publishes) {
      if (publish.tenant !== device.tenant || publish.qos === 0 || publish.will) continue
      if (publish.outcome !== 'accepted' || !matches(subscription.filter, publish.topic)) continue
      if (publish.sentMs <= subscription.sinceMs) continue
      if (device.session.seen.has(publish.number)) continue
      if (!device.persistent && (this.#mayMiss(publish, device) || this.#mayBeRepetition(publish))) continue
      return `M1: message ${publish.number} of ${publish.publisher} on ${publish.topic}, accepted at ${publish.answeredMs.toFixed(0)} by ${[...publish.nodes]}, is not at ${device.name}, subscribed since ${subscription.sinceMs.toFixed(0)}`
    }
    return null
  }

  /**
   * What is published at another node than a live subscriber's is accepted in that node's memory: it is lost where that
   * dies before it has reached the subscriber's, and it is not sent where that holds the subscriber's for gone.
   */
  #mayMiss({ nodes, sentMs, answeredMs }: Publish, { current }: Device): boolean {
    const { machines, partings } = this.#it
    const to = current!.machine
    const others = machines.filter((from) => from !== to && nodes.has(from.name))
    return others.some((from) => {
      const arrivedMs = this.#faults.reachedMs(from, to, answeredMs) + SPREAD_MS
      if (partings.diedBetween(from, sentMs, arrivedMs)) return true
      return (
        partings.gaveUp(from, to, { fromMs: sentMs, untilMs: answeredMs }) && this.#faults.broken(sentMs, answeredMs)
      )
    })
  }

  /**
   * QoS 2 that a session sends again after a fault may have its number already, though it never was routed: live
   * subscribers, who cannot tell a repetition, do not get it (`Repetition` of the router).
   */
  #mayBeRepetition({ qos, attempts, publisher, sentMs, answeredMs }: Publish): boolean {
    if (qos !== 2 || attempts === 1 || !this.#faults.broken(sentMs, answeredMs)) return false
    return this.#devices.some(({ name, persistent }) => name === publisher && persistent)
  }

  /** M7: each message is at one member. */
  #missingOfGroups(): string | null {
    const members = this.#devices.filter(({ filters }) => filters.includes(GROUP))
    const stable = members.filter(({ persistent }) => persistent)
    if (stable.length === 0) return null
    const sinceMs = Math.min(
      ...stable.map(({ subscriptions }) => subscriptions.find(({ filter }) => filter === GROUP)!.sinceMs),
    )
    const { tenant } = stable[0]!
    for (const publish of this.#ledger.publishes) {
      if (publish.tenant !== tenant || publish.qos === 0 || publish.outcome !== 'accepted') continue
      if (this.#mayEndWithMember(publish)) continue
      if (!matches('s/+', publish.topic) || publish.sentMs <= sinceMs) continue
      const has = this.#devices.some(
        ({ id, tenant: of, sessions }) =>
          of === tenant && id.startsWith('g') && sessions.some(({ seen }) => seen.has(publish.number)),
      )
      if (!has) return `M7: no member of the group has message ${publish.number}, by ${[...publish.nodes]}`
    }
    return null
  }

  /**
   * Whether a member without a session may have had it, and nobody else gets it: at QoS 0; at QoS 2, which is for one
   * member alone once it was begun [MQTT-4.8.2-5]; or because the member's node died with it. A client that was lost
   * without a word is a member for long.
   */
  #mayEndWithMember({ tenant, qos, sentMs, answeredMs }: Publish): boolean {
    return this.#devices.some(({ tenant: of, persistent, asked }) => {
      if (of !== tenant || persistent) return false
      return asked.some((subscription) => {
        if (subscription.filter !== GROUP || subscription.atMs > answeredMs) return false
        return Math.min(qos, subscription.qos) !== 1 || this.#faults.diedSince(sentMs)
      })
    })
  }

  /** M6: a connection that ended without a goodbye is told of. */
  #missingWill(): string | null {
    for (const device of this.#devices) {
      for (const [link, { publish, delaySeconds }] of device.wills) {
        if (link.ownsSinceMs === null || link.state !== 'closed' || link.ended === 'disconnect' || delaySeconds > 0)
          continue
        const lacks = this.#watchers(publish).find(({ session }) => !session.seen.has(publish.number))
        if (lacks !== undefined) return `M6: will ${publish.number} of ${link.name} is not at ${lacks.name}`
      }
    }
    return null
  }

  /** Who was subscribed to the will's topic when its connection came, and still is. */
  #watchers({ topic, sentMs, tenant }: Publish): Device[] {
    return this.#devices.filter((device) => {
      if (device.tenant !== tenant || !device.persistent) return false
      return device.subscriptions.some(({ filter, qos, sinceMs, untilMs }) => {
        const stands = sinceMs < sentMs && untilMs === Number.POSITIVE_INFINITY && qos > 0
        return stands && matches(filter, topic)
      })
    })
  }

  /** What nobody may have, when nothing is missing any more. */
  tooMuch(): void {
    for (const device of this.#devices) {
      for (const [link, { publish }] of device.wills) {
        const seen = this.#watchers(publish).filter(({ session }) => session.seen.has(publish.number))
        if (seen.length === 0) continue
        this.#it.count('wills')
        const goodbye = link.ended === 'disconnect' && !link.overtaken && link.ownsSinceMs !== null
        if (goodbye && !this.#faults.troubled(link.connectedMs, link.endedMs + SPREAD_MS)) {
          device.fail(`M6: will ${publish.number} of ${link.name}, which said goodbye, was published`)
        }
        if (link.state === 'open')
          device.fail(`M6: will ${publish.number} of ${link.name}, which is there, was published`)
        const lacks = this.#watchers(publish).find((watcher) => !seen.includes(watcher))
        if (lacks !== undefined)
          device.fail(`M6: will ${publish.number} of ${link.name} is at ${seen[0]!.name}, not at ${lacks.name}`)
      }
    }
  }

  /** M5: a new subscriber finds something on each topic that has something; null = it has. */
  missingRetained(tenant: string, found: ReadonlyMap<string, Publish>): string | null {
    for (const { retain, tenant: of, outcome, topic, number } of this.#ledger.publishes) {
      if (!retain || of !== tenant || outcome !== 'accepted' || found.has(topic)) continue
      return `M5: message ${number}, retained on ${topic} of ${tenant}, is lost`
    }
    return null
  }

  /** M5: what it finds is the last that was accepted, or one that may be later. */
  retained(tenant: string, found: ReadonlyMap<string, Publish>): void {
    for (const accepted of this.#ledger.publishes) {
      if (!accepted.retain || accepted.tenant !== tenant || accepted.outcome !== 'accepted') continue
      const kept = found.get(accepted.topic)!
      const what = `message ${accepted.number}, retained on ${accepted.topic} of ${tenant}`
      if (!this.#ledger.skewed && kept !== accepted && accepted.sentMs > kept.answeredMs) {
        this.#ledger.fail(`M5: ${what}, gave way to ${kept.number}, which is older`)
      }
    }
  }
}
