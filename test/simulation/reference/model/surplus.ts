/** Every message that arrives has a cause of its own. */
import { type Cause, causesOf, type Delivery, isCopy } from './causes.ts'
import { type Arrival, endingMs, type Request } from './history.ts'
import { isSame, nameOf, type Run } from './run.ts'
import { isShared } from './session.ts'
import type { Subscriber } from './subscriber.ts'
import { readByMs } from './waiting.ts'

/** Reports the arrivals without a cause, and returns the others, without retransmissions. */
export function explainArrivals(run: Run, subscriber: Subscriber): Delivery[] {
  const deliveries: Delivery[] = []
  for (const arrival of subscriber.arrivals) {
    checkWindow(run, arrival)
    if (isRetransmission(subscriber, arrival)) continue
    const near = causesOf(run, subscriber, arrival)
    const delivery = { ...arrival, causes: near.filter(({ copy }) => isCopy(copy, arrival)) }
    const report = (kind: string) => run.report(kind, subscriber.client, describe(arrival))
    if (delivery.causes.length === 0) report(faultOf(run, arrival, near))
    else if (!haveOwnSlots([...deliveries.filter((each) => isKept(each, arrival)), delivery])) report('duplicate')
    else deliveries.push(delivery)
    countExcuses(run, delivery, deliveries)
    const faults = delivery.causes.map((cause) => expiryFault(run, arrival, cause))
    if (faults.length > 0 && !faults.includes(null)) report(faults[0]!)
  }
  return deliveries
}

function countExcuses(run: Run, delivery: Delivery, deliveries: Delivery[]): void {
  const { causes } = delivery
  if (causes.length === 0) return
  run.excuse(
    'QoS 0 in transit arrives on the next connection',
    causes.every(({ wasInTransit }) => wasInTransit),
  )
  run.excuse(
    'retained message repeated after a reconnect',
    causes.every(({ isRepeat }) => isRepeat) && deliveries.some((each) => each !== delivery && isSame(each, delivery)),
  )
}

const describe = (arrival: Arrival): string =>
  `got ${nameOf(arrival)} at QoS ${arrival.qos}${arrival.retain ? ' with RETAIN' : ''}` +
  (arrival.ids.length > 0 ? `, identifiers ${arrival.ids}` : '') +
  (arrival.expirySeconds < Infinity ? `, expiring in ${arrival.expirySeconds} s` : '')

/** A resumed session is sent once more what was in flight, with its packet id. At QoS 2, the client recognizes that. */
function isRetransmission(subscriber: Subscriber, arrival: Arrival): boolean {
  const { connection, qos, atMs } = arrival
  if (!arrival.dup || (qos === 2 && !arrival.isKnown)) return false
  // A group's member gets the RETAIN flag of its current subscription.
  const isAlike = (each: Arrival) =>
    each.qos === qos && each.packetId === arrival.packetId && (qos === 2 || each.retain === arrival.retain)
  const copies = subscriber.arrivals.filter((each) => isSame(each, arrival) && isAlike(each) && each.atMs < atMs)
  const earlier = copies.filter(
    (each) => each.connection !== connection && subscriber.continues(each.connection, connection),
  )
  return copies.filter((each) => each.connection === connection && each.dup).length < earlier.length
}

function faultOf(run: Run, arrival: Arrival, near: Cause[]): string {
  const sent = run.messages.filter((message) => isSame(message, arrival))
  if (sent.length === 0) return 'message that was never published'
  if (sent.every(({ happens }) => happens === 'never'))
    return sent[0]!.origin === 'will' ? 'will that was withdrawn' : 'message that was refused'
  if (sent.every(({ sentMs }) => sentMs > arrival.atMs)) return 'message before it was due'
  if (near.some(({ copy }) => copy.retain === arrival.retain)) return 'wrong QoS or identifiers'
  if (near.some(({ way }) => way !== 'retained')) return 'wrong RETAIN flag'
  return arrival.retain ? 'retained message that was replaced or not requested' : 'message without a subscription'
}

/** Whether each delivery can be given a slot that no other one has. Few copies of one message ever arrive. */
function haveOwnSlots([first, ...others]: Delivery[], taken: string[] = []): boolean {
  if (first === undefined) return true
  const free = new Set(first.causes.map(({ slot }) => slot).filter((slot) => !taken.includes(slot)))
  return [...free].some((slot) => haveOwnSlots(others, [...taken, slot]))
}

function checkWindow(run: Run, { connection, atMs, qos }: Arrival): void {
  const inFlight = connection.arrivals.filter((each) => each.qos > 0 && each.atMs <= atMs && each.completedMs > atMs)
  if (qos > 0 && inFlight.length > connection.receiveMaximum)
    run.report('Receive Maximum exceeded', connection.client, `had ${inFlight.length} messages in flight`)
}

/** A message's expiry runs from its arrival at the broker. The interval is sent in whole seconds. */
function expiryFault(run: Run, arrival: Arrival, { message, change }: Cause): string | null {
  const { connection, atMs, expirySeconds, dup } = arrival
  if (message.expirySeconds === Infinity) return expirySeconds === Infinity ? null : 'wrong expiry interval'
  const transitMs = run.history.timing?.transitMs ?? Infinity
  const isRead = !connection.stalls.some(({ of, fromMs }) => of === 'reads' && fromMs < atMs)
  const earliestSendMs = Math.max(connection.sentMs, change?.sentMs ?? 0, isRead ? atMs - transitMs : 0)
  const leastSeconds = Math.max(0, earliestSendMs - readByMs(run, message)) / 1_000
  const mostSeconds = (atMs - message.sentMs) / 1_000
  // A delivery that has begun is completed.
  if (dup) return null
  if (leastSeconds > message.expirySeconds + (run.history.isAnyBroker ? 1 : 0)) return 'message after its expiry'
  if (connection.version === 4) return null
  const waited = message.expirySeconds - expirySeconds
  return waited > leastSeconds - 1 && waited < mostSeconds + 1 ? null : 'wrong expiry interval'
}

/** A group requeues a QoS 1 message if the member's connection ends, or if it unsubscribes without acknowledging. */
function mayReturn(run: Run, { qos, connection, causes, acknowledgedMs }: Delivery, beforeMs: number): boolean {
  const isLeaving = (request: Request) =>
    request.type === 'unsubscribe' &&
    request.filters.includes(causes[0]!.way) &&
    request.sentMs < Math.min(acknowledgedMs, beforeMs)
  return qos === 1 && (endingMs(run.history, connection) < beforeMs || connection.requests.some(isLeaving))
}

const isOfOneGroup = ({ causes }: Delivery) => causes.every(({ way }) => isShared(way) && way === causes[0]!.way)

/** Whether an earlier delivery is the same message, and has not returned to its group. */
function isKept(earlier: Delivery, arrival: Arrival): boolean {
  if (!isSame(earlier, arrival)) return false
  const isLeft = (request: Request) =>
    request.type === 'unsubscribe' &&
    request.sentMs < Math.min(earlier.acknowledgedMs, arrival.atMs) &&
    earlier.causes.some(({ way }) => isShared(way) && request.filters.includes(way))
  return earlier.qos !== 1 || !earlier.connection.requests.some(isLeft)
}

/** A group gives a message to one member. */
export function checkGroupCopies(run: Run, deliveries: Delivery[]): void {
  const copies = deliveries.filter(isOfOneGroup).sort((a, b) => a.atMs - b.atMs)
  for (const copy of copies) {
    const kept = copies.filter(
      (earlier) =>
        earlier.atMs < copy.atMs &&
        isSame(earlier, copy) &&
        earlier.causes[0]!.way === copy.causes[0]!.way &&
        // A member that does not read gets its copy late.
        !run.excuse('requeued by a group', mayReturn(run, earlier, copy.atMs) || mayReturn(run, copy, earlier.atMs)),
    )
    const published = new Set(run.possible.filter((message) => isSame(message, copy)).map(({ sentMs }) => sentMs))
    if (kept.length >= published.size)
      run.report('duplicate in a group', copy.connection.client, `and ${kept[0]!.connection.client} ${describe(copy)}`)
  }
}
