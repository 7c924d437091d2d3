/** Checks the presence messages that subscribers receive. It parses them itself, so that a bug in the broker's codec cannot mask itself. */

export interface PresenceDelivery {
  topic: string
  payload: string
  dup: boolean
}

interface State {
  clientId: string
  online: boolean
  version: number
}

/** What a client knows about its own connection. */
export interface Truth {
  clientId: string
  online: boolean
}

export class PresenceChecker {
  readonly counts = { presenceStates: 0, presenceResent: 0, presenceVerified: 0 }
  readonly #report: (clientId: string, detail: string) => void
  /** By subscriber, the newest state that it has received of each client. */
  readonly #views = new Map<string, Map<string, State>>()
  /** By client, the payload of each version that any subscriber has received. */
  readonly #payloads = new Map<string, Map<number, string>>()

  constructor(report: (clientId: string, detail: string) => void) {
    this.#report = report
  }

  received(subscriber: string, { topic, payload, dup }: PresenceDelivery): void {
    const state = parse(topic, payload)
    if (state === null) return this.#report(topic, `${subscriber} received a malformed state: ${payload}`)
    const { clientId, version } = state
    this.counts.presenceStates++
    const payloads = entryOf(this.#payloads, clientId)
    const known = payloads.get(version)
    if (known === undefined) payloads.set(version, payload)
    else if (known !== payload) this.#report(clientId, `one version has two states: ${known} and ${payload}`)
    const view = entryOf(this.#views, subscriber)
    const newest = view.get(clientId)?.version ?? version
    if (version >= newest) view.set(clientId, state)
    // After a reconnect, QoS 1 repeats the unacknowledged messages in their order.
    else if (dup && known !== undefined) this.counts.presenceResent++
    else this.#report(clientId, `${subscriber} received version ${version} after ${newest}`)
  }

  /** Drops what a subscriber has received, because its session has ended. */
  forget(subscriber: string): void {
    this.#views.delete(subscriber)
  }

  /**
   * Returns the clients of which the subscriber's last state is not the true one, each with the difference. A client
   * that is not in `clients` has left.
   */
  differences(subscriber: string, clients: readonly Truth[]): [clientId: string, detail: string][] {
    const view = entryOf(this.#views, subscriber)
    const online = new Set(clients.flatMap((client) => (client.online ? [client.clientId] : [])))
    const found: [string, string][] = []
    // A client that any subscriber has heard of must have a state.
    for (const clientId of new Set([...online, ...this.#payloads.keys()])) {
      const state = view.get(clientId)
      if (state?.online === online.has(clientId)) continue
      const seen = state === undefined ? 'no state' : `${nameOf(state.online)} at version ${state.version}`
      found.push([clientId, `it is ${nameOf(online.has(clientId))}, but ${subscriber} has ${seen}`])
    }
    return found
  }

  /** Reports the differences. Call it when no fault is active and the states have had time to arrive. */
  verify(subscriber: string, clients: readonly Truth[]): void {
    for (const [clientId, detail] of this.differences(subscriber, clients)) this.#report(clientId, detail)
    this.counts.presenceVerified += this.#payloads.size
  }
}

function parse(topic: string, payload: string): State | null {
  try {
    const state = JSON.parse(payload)
    const level = state.clientId.replaceAll(/[%/+#]/g, encodeURIComponent)
    const isValid =
      topic === `$presence/${level}` &&
      Number.isSafeInteger(state.version) &&
      Number.isSafeInteger(state.timeMs) &&
      typeof state.user === 'string' &&
      state.online === (typeof state.reason !== 'string')
    return isValid ? state : null
  } catch {
    return null
  }
}

function entryOf<Key, Value>(maps: Map<string, Map<Key, Value>>, name: string): Map<Key, Value> {
  if (!maps.has(name)) maps.set(name, new Map())
  return maps.get(name)!
}

function nameOf(online: boolean): string {
  return online ? 'online' : 'offline'
}
