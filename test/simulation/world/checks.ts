import type { ClientConnection } from './client-connection.ts'
import type { Device, Subscription } from './device.ts'
import type { Faults } from './faults.ts'
import { GROUP, matches, type Publish, type PublishHistory } from './history.ts'
import { MEET_MS } from './ownership.ts'
import type { BrokerWorld } from './world.ts'

/** Without faults, a message in flight between nodes arrives within this time. */
const SPREAD_MS = 2_000
const MEMBER_DIED = "group message lost with a clean member's node"
/** This exception is inferred from times rather than observed for each message, so a run may use it only this often. */
const MEMBER_DIED_MAX = 20

/** Checks the guarantees M1 to M9 across all clients, where a single packet cannot show a violation. */
export class Checks {
  readonly #it: BrokerWorld
  readonly #ledger: PublishHistory
  readonly #faults: Faults
  readonly #devices: readonly Device[]
  /** Lost messages, with the term in ./README.md that covers each. */
  readonly #excused = new Map<Publish, string>()

  constructor(it: BrokerWorld, ledger: PublishHistory, faults: Faults, devices: readonly Device[]) {
    this.#it = it
    this.#ledger = ledger
    this.#faults = faults
    this.#devices = devices
    it.lacksQuorum = (fromMs, untilMs) => faults.lacksQuorum(fromMs, untilMs)
    it.metMs = () => faults.metMs
    it.apartUntilMs = () => faults.apartUntilMs
  }

  /** Describes a message that a client should have received by now but has not, or returns null. */
  missing(): string | null {
    this.#excused.clear()
    for (const device of this.#devices) {
      const { overdue } = device.session
      if (overdue !== undefined)
        return `M5: ${device.name} last received something older than message ${overdue.number}`
      for (const subscription of device.subscriptions) {
        if (subscription.untilMs !== Number.POSITIVE_INFINITY || subscription.qos === 0) continue
        const lacks = this.#missingOf(device, subscription)
        if (lacks !== null) return lacks
      }
    }
    return this.#missingOfGroups() ?? this.#missingWill() ?? this.#twice()
  }

  /** M4: some time after the nodes have reconnected, only one connection per client id remains. */
  #twice(): string | null {
    for (const device of this.#devices) {
      const open = device.links.filter(({ state, ownsSinceMs }) => state === 'open' && ownsSinceMs !== null)
      if (open.length < 2) continue
      const what = `M4: ${open.map(({ name }) => name).join(' and ')} are connected at the same time`
      const sinceMs = this.#ledger.nowMs - Math.max(...open.map(({ connectedMs }) => connectedMs))
      if (Math.min(sinceMs, this.#faults.metMs) > MEET_MS) device.fail(what)
      return what
    }
    return null
  }

  /** M1: every message accepted after the SUBACK was delivered. */
  #missingOf(device: Device, subscription: Subscription): string | null {
    if (subscription.filter.startsWith('$share')) return null
    for (const publish of this.#ledger.publishes) {
      if (publish.tenant !== device.tenant || publish.qos === 0 || publish.will) continue
      if (publish.outcome !== 'accepted' || !matches(subscription.filter, publish.topic)) continue
      if (publish.sentMs <= subscription.sinceMs) continue
      if (device.session.seen.has(publish.number)) continue
      if (!device.persistent && this.#mayMiss(publish, device)) {
        this.#excuse(publish, 'message for a clean subscriber lost between nodes')
        continue
      }
      return `M1: message ${publish.number} from ${publish.publisher} on ${publish.topic}, accepted at ${publish.answeredMs.toFixed(0)} by ${[...publish.nodes]}, did not reach ${device.name}, subscribed since ${subscription.sinceMs.toFixed(0)}`
    }
    return null
  }

  /**
   * A message for a clean subscriber on another node is acknowledged from the publishing node's memory. It is lost if
   * that node dies before forwarding it, and it is not sent if that node considers the subscriber's node dead.
   */
  #mayMiss({ nodes, sentMs, answeredMs }: Publish, { current }: Device): boolean {
    const { machines, nodeLosses } = this.#it
    const to = current!.machine
    const others = machines.filter((from) => from !== to && nodes.has(from.name))
    return others.some((from) => {
      const arrivedMs = this.#faults.reachedMs(from, to, answeredMs) + SPREAD_MS
      if (nodeLosses.diedBetween(from, sentMs, arrivedMs)) return true
      return (
        nodeLosses.consideredDead(from, to, { fromMs: sentMs, untilMs: answeredMs }) &&
        this.#faults.broken(sentMs, answeredMs)
      )
    })
  }

  /** M7: each message reaches a member of the group. */
  #missingOfGroups(): string | null {
    const stable = this.#devices.filter(({ filters, persistent }) => persistent && filters.includes(GROUP))
    if (stable.length === 0) return null
    const sinceMs = Math.min(
      ...stable.map(({ subscriptions }) => subscriptions.find(({ filter }) => filter === GROUP)!.sinceMs),
    )
    const { tenant } = stable[0]!
    const links = this.#devices
      .filter((device) => device.tenant === tenant)
      .flatMap(({ links }) => links.filter(({ memberships }) => memberships.length > 0))
    const persistent = new Set(links.map(({ device }) => device).filter((device) => device.persistent))
    const clean = links.filter(({ device }) => !device.persistent)
    for (const publish of this.#ledger.publishes) {
      if (publish.tenant !== tenant || publish.qos === 0 || publish.outcome !== 'accepted') continue
      if (!matches('s/+', publish.topic) || publish.sentMs <= sinceMs) continue
      const sentTo = clean.filter(({ groupDeliveries }) => groupDeliveries.has(publish))
      const members = [...persistent, ...sentTo.map(({ device }) => device)]
      if (members.some(({ sessions }) => sessions.some(({ seen }) => seen.has(publish.number)))) continue
      // A message that was sent at QoS 0, or begun at QoS 2 [MQTT-4.8.2-5], goes to no other member.
      if (sentTo.some(({ groupDeliveries }) => groupDeliveries.get(publish) !== 1)) {
        this.#excuse(publish, 'group message sent to a clean member at QoS 0 or 2')
      } else if (clean.some((link) => this.#diedWithMember(publish, link))) this.#excuse(publish, MEMBER_DIED)
      else return `M7: no member of the group received message ${publish.number}, published on ${[...publish.nodes]}`
    }
    return null
  }

  /** Whether the connection was a member while the message was in flight, and its node died before it could pass it on. */
  #diedWithMember({ sentMs }: Publish, link: ClientConnection): boolean {
    const { machine, memberships, brokerClosedMs, connectedMs } = link
    const diedMs = this.#it.nodeLosses.firstDeathMs(machine, connectedMs)
    return memberships.some(({ fromMs, untilMs }) => {
      const leftMs = Math.min(untilMs, brokerClosedMs)
      if (diedMs < Math.max(sentMs, fromMs) || leftMs < sentMs) return false
      const reachedMs = this.#it.machines.map((other) => this.#faults.reachedMs(machine, other, leftMs, diedMs))
      return diedMs < Math.max(...reachedMs) + SPREAD_MS
    })
  }

  #excuse(publish: Publish, exception: string): void {
    this.#excused.set(publish, exception)
  }

  /**
   * M6: the will of a connection that ended without DISCONNECT is published. Any will that has reached one subscriber
   * reaches the others too, which takes a retry if one of their ranges had no quorum.
   */
  #missingWill(): string | null {
    for (const device of this.#devices) {
      for (const [link, { publish, delaySeconds }] of device.wills) {
        const isDue =
          link.ownsSinceMs !== null && link.state === 'closed' && link.ended !== 'disconnect' && delaySeconds === 0
        const watchers = this.#watchers(publish)
        if (!isDue && !watchers.some(({ session }) => session.seen.has(publish.number))) continue
        const lacks = watchers.find(({ session }) => !session.seen.has(publish.number))
        if (lacks !== undefined) return `M6: will ${publish.number} of ${link.name} did not reach ${lacks.name}`
      }
    }
    return null
  }

  /** Returns the clients that have been subscribed to the will's topic since its CONNECT. */
  #watchers({ topic, sentMs, tenant }: Publish): Device[] {
    return this.#devices.filter((device) => {
      if (device.tenant !== tenant || !device.persistent) return false
      return device.subscriptions.some(({ filter, qos, sinceMs, untilMs }) => {
        const stands = sinceMs < sentMs && untilMs === Number.POSITIVE_INFINITY && qos > 0
        return stands && matches(filter, topic)
      })
    })
  }

  /** Checks for messages that must not have been delivered. Call it once nothing is missing. */
  tooMuch(): void {
    for (const exception of this.#excused.values()) this.#it.count(`excused: ${exception}`)
    const lost = [...this.#excused.values()].filter((exception) => exception === MEMBER_DIED).length
    if (lost > MEMBER_DIED_MAX) this.#ledger.fail(`M7: ${lost} messages were lost with the nodes of clean members`)
    for (const device of this.#devices) {
      for (const [link, { publish }] of device.wills) {
        const seen = this.#watchers(publish).filter(({ session }) => session.seen.has(publish.number))
        if (seen.length === 0) continue
        this.#it.count('wills')
        if (link.withdrewWill) this.#checkWithdrawnWill(link, publish)
        if (link.state === 'open')
          device.fail(`M6: will ${publish.number} of ${link.name} was published while it is still connected`)
        const lacks = this.#watchers(publish).find((watcher) => !seen.includes(watcher))
        if (lacks !== undefined)
          device.fail(`M6: will ${publish.number} of ${link.name} reached ${seen[0]!.name} but not ${lacks.name}`)
      }
    }
  }

  /** M6: the will was published although its client sent DISCONNECT. */
  #checkWithdrawnWill(link: ClientConnection, { number }: Publish): void {
    const { endedMs, lastArrivalMs, brokerClosedMs, machine, connectedMs } = link
    const diedMs = this.#it.nodeLosses.firstDeathMs(machine, connectedMs)
    if (brokerClosedMs < lastArrivalMs) this.#it.count('excused: will after a DISCONNECT that arrived too late')
    else if (diedMs < brokerClosedMs) this.#it.count('excused: will after DISCONNECT, node died before it closed')
    else if (link.incarnationEnded && this.#faults.lacksQuorum(endedMs, brokerClosedMs)) {
      this.#it.count('excused: will after DISCONNECT, node had no quorum')
    } else link.device.fail(`M6: will ${number} of ${link.name} was published after its DISCONNECT`)
  }

  /** M5: a new subscriber receives a message for every topic that has a retained one. Returns null if it did. */
  missingRetained(tenant: string, found: ReadonlyMap<string, Publish>): string | null {
    for (const { retain, tenant: of, outcome, topic, number } of this.#ledger.publishes) {
      if (!retain || of !== tenant || outcome !== 'accepted' || found.has(topic)) continue
      return `M5: message ${number}, retained on ${topic} of ${tenant}, is lost`
    }
    return null
  }

  /** M5: the retained message is the last accepted one, or one that may have been later. */
  retained(tenant: string, found: ReadonlyMap<string, Publish>): void {
    for (const accepted of this.#ledger.publishes) {
      if (!accepted.retain || accepted.tenant !== tenant || accepted.outcome !== 'accepted') continue
      const kept = found.get(accepted.topic)!
      const what = `message ${accepted.number}, retained on ${accepted.topic} of ${tenant}`
      if (kept !== accepted && accepted.sentMs > kept.answeredMs) {
        this.#ledger.fail(`M5: ${what}, was replaced by the older message ${kept.number}`)
      }
    }
  }
}
