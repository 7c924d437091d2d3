/** Measures how long the clients of one run waited for each thing, under names that are the same in every run. */
import { isMember } from '../model/causes.ts'
import { type Event, type Published, precedes } from '../model/events.ts'
import type { Arrival, Exchange, Request } from '../model/history.ts'
import { isSame, Run } from '../model/run.ts'
import { liveCopy, matches, wantsRetained } from '../model/session.ts'
import type { State, Subscriber } from '../model/subscriber.ts'
import { absencesOf } from '../model/waiting.ts'
import type { Outcome } from '../runner.ts'

export interface Wait {
  /** Such as "will" or "response to a subscribe". It does not depend on the program. */
  what: string
  /** Says who waited for what. */
  name: string
  /** When the wait ended, and how long it took. Both are Infinity if it lasted for the rest of the program. */
  endMs: number
  ms: number
  /** False if nothing arrived. The wait then ended when the client left or unsubscribed. */
  hasArrived: boolean
  /** The message of a live delivery. */
  message?: Published
}

type Label = (message: { payload: string; topic: string }) => string

/** A message that was concurrent with its subscription has no wait, because a broker is free not to deliver it. */
export function waitsOf({ history, labels }: Outcome): Map<string, Wait> {
  const run = new Run(history)
  const label: Label = ({ payload, topic }) => `${labels.get(payload) ?? 'the deletion'} on ${topic}`
  // The first transmission stands for the others. A will that may have been withdrawn is owed to no subscriber.
  const messages = run.messages.filter(({ request, happens, payload }) =>
    request === null ? happens === 'surely' && labels.has(payload) : request.repeats === null,
  )
  const waits = [
    ...run.subscribers.flatMap((subscriber) => [
      ...messages.flatMap((message) => liveWait(run, subscriber, message, label)),
      ...retainedWaits(run, subscriber),
      ...responseWaits(subscriber, label),
    ]),
    ...run.groups.flatMap((group) => messages.flatMap((message) => groupWait(run, group, message, label))),
    ...history.batches
      .flatMap(({ requests }) => requests)
      .map((each) => responseWait('batch', `the caller: the response to ${label(each.message)}`, each, Infinity)),
  ]
  return new Map(waits.map((wait) => [wait.name, wait]))
}

function liveWait(run: Run, subscriber: Subscriber, message: Published, label: Label): Wait[] {
  if (!subscriber.changes.some(({ subscription }) => subscription && matches(subscription.filter, message.topic)))
    return []
  const isServed = (state: State) => liveCopy(state, message) !== null
  if (!subscriber.statesSince(message, message.lastSentMs).every(isServed)) return []
  const untilMs = subscriber.passesUntilMs(message, isServed)
  const arrival = subscriber.arrivals.find((each) => isSame(each, message))
  const what = message.origin === 'will' ? 'will' : 'message'
  const measured = deliveryWait(run, subscriber, message.lastSentMs, untilMs, arrival)
  return [{ what, name: `${subscriber.client}: ${label(message)}`, message, ...measured }]
}

/** A SUBSCRIBE waits for any value of each topic that was retained before it, and is never deleted. */
function retainedWaits(run: Run, subscriber: Subscriber): Wait[] {
  const subscribes = subscriber.changes.filter(({ subscription }) => subscription !== undefined)
  const deleted = new Set(run.messages.filter(({ payload }) => payload === '').map(({ topic }) => topic))
  return subscribes.flatMap((change, i) => {
    const { filter } = change.subscription!
    if (!subscriber.statesBefore(change).every((state) => wantsRetained(state, change.subscription!))) return []
    // A publish at QoS 0 has no response, so only its time says that it came first.
    const isEarlier = (each: Published) => precedes(each, change) || (each.qos === 0 && each.sentMs < change.sentMs)
    const topics = run.possible
      .filter((each) => each.retain && matches(filter, each.topic) && !deleted.has(each.topic) && isEarlier(each))
      .map(({ topic }) => topic)
    const subscribed: Event = { ...change, sentMs: change.sentMs + 1e-7 }
    const untilMs = subscriber.passesUntilMs(subscribed, isMember(filter))
    return [...new Set(topics)].map((topic) => {
      const arrival = subscriber.arrivals.find((each) => each.topic === topic && each.atMs > change.sentMs)
      return {
        what: 'retained message',
        name: `${subscriber.client}: a value of ${topic} for its subscription ${i + 1}, ${filter}`,
        ...deliveryWait(run, subscriber, change.sentMs, untilMs, arrival),
      }
    })
  })
}

/** The time for which the subscriber was offline or stalled does not count. */
function deliveryWait(run: Run, subscriber: Subscriber, sentMs: number, untilMs: number, arrival?: Arrival) {
  const { leftMs, closedMs } = subscriber.connections.at(-1)!
  // A session that is offline at the end may still have the message in its queue.
  const endMs = arrival?.atMs ?? Math.min(untilMs, leftMs, closedMs)
  if (endMs === Infinity) return { endMs, ms: Infinity, hasArrived: false }
  let ms = 0
  let presentMs = sentMs
  for (const absence of absencesOf(run, subscriber, arrival?.qos ?? 1).sort((a, b) => a.fromMs - b.fromMs)) {
    ms += Math.max(0, Math.min(absence.fromMs, endMs) - presentMs)
    presentMs = Math.max(presentMs, absence.untilMs)
  }
  return { endMs, ms: ms + Math.max(0, endMs - presentMs), hasArrived: arrival !== undefined }
}

/** A group's speed depends on the member that it chooses, so only a loss counts, and only if one member stays. */
function groupWait(run: Run, group: string, message: Published, label: Label): Wait[] {
  const serves = (state: State) => state.isOnline && isMember(group)(state)
  if (!matches(group, message.topic)) return []
  const members = run.subscribers.filter((each) => each.statesSince(message, Infinity).some(isMember(group)))
  if (!members.some((each) => each.statesSince(message, Infinity).every(serves))) return []
  const hasArrived = members.some(({ arrivals }) => arrivals.some((each) => isSame(each, message)))
  const ms = hasArrived ? 0 : Infinity
  return [{ what: 'message in a group', name: `${group}: ${label(message)}`, message, endMs: ms, ms, hasArrived }]
}

function responseWaits({ client, connections }: Subscriber, label: Label): Wait[] {
  const counts = new Map<string, number>()
  const numbered = (type: string) => `its ${type} ${counts.set(type, (counts.get(type) ?? 0) + 1).get(type)}`
  const nameOf = (request: Request) => (request.type === 'publish' ? label(request.message) : numbered(request.type))
  return connections
    .filter(({ result }) => result === 'accepted')
    .flatMap((connection) => [
      responseWait('connect', `${client}: the response to ${numbered('connect')}`, connection, Infinity),
      ...connection.requests.flatMap((request) => {
        if (request.type === 'publish' && (request.message.qos === 0 || request.repeats !== null)) return []
        const name = `${client}: the response to ${nameOf(request)}`
        const untilMs = Math.min(connection.leftMs, connection.closedMs)
        const isUnread = connection.stalls.some(
          (stall) => stall.of === 'reads' && stall.fromMs < request.respondedMs && stall.untilMs > request.sentMs,
        )
        return isUnread ? [] : responseWait(request.type, name, request, untilMs)
      }),
    ])
}

function responseWait(type: string, name: string, { sentMs, respondedMs }: Exchange, untilMs: number): Wait {
  const endMs = Math.min(respondedMs, untilMs)
  return { what: `response to a ${type}`, name, endMs, ms: endMs - sentMs, hasArrived: respondedMs < Infinity }
}
