/** One client's session over time. Only its own requests change it, so each subscriber can be judged alone. */
import { type Event, precedes } from './events.ts'
import { type Arrival, type Connection, connectionsOf, endingMs, type History, successorOf } from './history.ts'
import { type Session, type Subscription, subscribe, unsubscribe } from './session.ts'

export interface State extends Session {
  /** The client's latest connection. */
  connection: Connection | null
}

export interface Change extends Event {
  apply(state: State): State
  /** Set for a SUBSCRIBE, which is one change for each filter. */
  subscription?: Subscription
  isUnsubscribe?: true
}

export class Subscriber {
  readonly client: string
  readonly connections: Connection[]
  readonly arrivals: Arrival[]
  readonly changes: Change[]
  readonly #met = new Map<Event, State[]>()
  readonly #since = new Map<Event, State[]>()

  constructor(history: History, client: string) {
    this.client = client
    this.connections = connectionsOf(history, client)
    this.arrivals = this.connections.flatMap(({ arrivals }) => arrivals)
    this.changes = this.connections.flatMap((connection) => changesOf(history, connection))
  }

  /**
   * Returns the states that a message may have met: those between the requests that surely preceded it, and those that
   * surely followed it or were sent after `beforeMs`.
   */
  statesMet(message: Event, beforeMs = Infinity): State[] {
    if (beforeMs < Infinity) return this.#states(message, (each) => precedes(message, each) || each.sentMs > beforeMs)
    if (!this.#met.has(message))
      this.#met.set(
        message,
        this.#states(message, (each) => precedes(message, each)),
      )
    return this.#met.get(message)!
  }

  /** Returns the states from the first that a message may have met, until `beforeMs`. */
  statesSince(message: Event, beforeMs: number): State[] {
    if (beforeMs < Infinity) return this.#states(message, (each) => each.sentMs > beforeMs && !precedes(each, message))
    return (
      this.#since.get(message) ??
      this.#since
        .set(
          message,
          this.#states(message, () => false),
        )
        .get(message)!
    )
  }

  /** Returns the states in which the session can have been just before one of its changes. */
  statesBefore(change: Change): State[] {
    return this.changes.slice(0, this.changes.indexOf(change)).reduce(after, [this.#empty()])
  }

  /** Returns when the client sent the first request after which the session may no longer pass the test. */
  passesUntilMs(message: Event, passes: (state: State) => boolean): number {
    const times = this.changes.map(({ sentMs }) => sentMs).sort((a, b) => a - b)
    return times.find((atMs) => !this.statesSince(message, atMs).every(passes)) ?? Infinity
  }

  /** Whether connection `later` is `earlier`, or has resumed its session. */
  continues(earlier: Connection | null, later: Connection): boolean {
    if (earlier === null || earlier.sentMs > later.sentMs) return false
    const between = this.connections.filter(({ sentMs }) => sentMs > earlier.sentMs && sentMs <= later.sentMs)
    return between.every(({ result, sessionPresent }) => sessionPresent || result !== 'accepted')
  }

  #states(message: Event, isAfter: (change: Change) => boolean): State[] {
    const met: State[] = []
    let states = [this.#empty()]
    for (const [i, change] of this.changes.entries()) {
      if (isAfter(change)) continue
      // A response speaks only for its own request, so later requests may be done while this one is not.
      if (!precedes(change, message)) {
        const later = this.changes.slice(i + 1)
        // Those that are concurrent with the message count only if they subscribe before an UNSUBSCRIBE is done.
        const early = later.filter(
          (each) =>
            change.isUnsubscribe &&
            each.subscription &&
            each.line === change.line &&
            each.sentMs < change.doneMs &&
            !isAfter(each),
        )
        for (let count = 0; count <= early.length; count++) {
          const done = later.filter((each) => precedes(each, message) || early.slice(0, count).includes(each))
          met.push(...done.reduce(after, states))
        }
      }
      states = after(states, change)
    }
    return [...met, ...states]
  }

  #empty(): State {
    return { client: this.client, isOnline: false, subscriptions: [], connection: null }
  }
}

/** A request whose response was lost with its connection may or may not have taken effect. */
function after(states: State[], { apply, happens }: Change): State[] {
  if (happens === 'surely') return states.map(apply)
  const key = ({ isOnline, subscriptions, connection }: State) =>
    JSON.stringify([isOnline, subscriptions, connection?.sentMs])
  return [...new Map([...states, ...states.map(apply)].map((state) => [key(state), state])).values()]
}

function changesOf(history: History, line: Connection): Change[] {
  const overMs = Math.min(successorOf(history, line)?.respondedMs ?? Infinity, history.settledMs)
  const change = ({ sentMs, respondedMs, result }: Pick<Connection, 'sentMs' | 'respondedMs' | 'result'>): Event => ({
    line,
    sentMs,
    doneMs: result === 'accepted' ? respondedMs : Math.max(sentMs, overMs),
    happens: result === 'accepted' ? 'surely' : 'perhaps',
  })
  const leave = (state: State): State => ({
    ...state,
    isOnline: false,
    subscriptions: line.sessionSeconds > 0 ? state.subscriptions : [],
  })
  if (line.result !== 'accepted')
    return [{ ...change(line), apply: (state) => leave(line.cleanStart ? { ...state, subscriptions: [] } : state) }]
  const open = (state: State): State => ({
    ...state,
    isOnline: true,
    connection: line,
    subscriptions: line.sessionPresent ? state.subscriptions : [],
  })
  const changes: Change[] = [{ ...change(line), apply: open }]
  for (const request of line.requests) {
    for (const subscription of request.type === 'subscribe' ? request.subscriptions : [])
      changes.push({ ...change(request), subscription, apply: (state) => subscribe(state, subscription) })
    for (const filter of request.type === 'unsubscribe' ? request.filters : [])
      changes.push({ ...change(request), isUnsubscribe: true, apply: (state) => unsubscribe(state, filter) })
  }
  const sentMs = endingMs(history, line)
  const happens = Math.min(line.leftMs, line.closedMs) < Infinity ? 'surely' : 'never'
  if (happens === 'surely')
    changes.push({ line: null, sentMs, doneMs: Math.max(sentMs, overMs), happens, apply: leave })
  return changes
}
