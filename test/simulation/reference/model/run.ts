/** A history, prepared for the checks. */
import { messagesOf, type Published } from './events.ts'
import type { Difference, History } from './history.ts'
import { isShared } from './session.ts'
import { Subscriber } from './subscriber.ts'

export class Run {
  readonly history: History
  /** In the order in which they were sent. */
  readonly messages: Published[]
  readonly subscribers: Subscriber[]
  /** The messages that can have taken effect. */
  readonly possible: Published[]
  /** The filters of all shared subscriptions. */
  readonly groups: string[]
  readonly differences: Difference[] = []
  readonly excuses = new Set<string>()

  constructor(history: History) {
    this.history = history
    this.messages = messagesOf(history)
    const clients = new Set(history.connections.map(({ client }) => client))
    this.subscribers = [...clients].map((client) => new Subscriber(history, client))
    this.possible = this.messages.filter(({ happens }) => happens !== 'never')
    const filters = this.subscribers.flatMap(({ changes }) =>
      changes.map(({ subscription }) => subscription?.filter ?? ''),
    )
    this.groups = [...new Set(filters.filter(isShared))]
  }

  report(kind: string, client: string, detail: string, isPending = false): void {
    this.differences.push({ kind, client, detail, isPending })
  }

  /** Returns `applies`, and records the excuse if it does. Call it only where a difference would otherwise be reported. */
  excuse(name: string, applies: boolean): boolean {
    if (applies) this.excuses.add(name)
    return applies
  }
}

export const nameOf = ({ payload, topic }: { payload: string; topic: string }): string =>
  `${payload === '' ? 'the deletion' : payload.replace(/\.+$/, '')} on ${topic}`

/** Whether two messages or arrivals are copies of one publish. */
export const isSame = (a: { payload: string; topic: string }, b: { payload: string; topic: string }): boolean =>
  a.payload === b.payload && a.topic === b.topic
