/**
 * What a tenant's clients do on this node, as plain numbers.
 *
 * Hot path: each connection holds its tenant's {@link Traffic}, so that counting takes additions and no lookup; QoS 0 is
 * counted once for a run of messages (bench: `pairs`).
 */
import { Histogram } from '../../base/metrics.ts'

/** Seconds: from a message that waits for nobody to one that outlived an election. */
export const ANSWER_BOUNDS = [0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10]

/** Arrays have a place for each QoS; bytes are those of whole packets where nothing else is said. */
export class Traffic {
  connections = 0
  connects = 0
  disconnects = 0
  /** CONNECTs in its name that were refused for who they said they were. */
  authFailures = 0
  bytesRead = 0
  bytesWritten = 0
  /** PUBLISH packets of clients. */
  readonly received = [0, 0, 0]
  readonly receivedBytes = [0, 0, 0]
  /** PUBLISH packets to clients. */
  readonly sent = [0, 0, 0]
  readonly sentBytes = [0, 0, 0]
  /** Of those sent, what came from a queue or was retained, not from a publisher straight away. */
  sentStored = 0
  sentStoredBytes = 0
  /** Sent before, to an earlier connection of the session. */
  resent = 0
  /** Copies for queues of sessions, and their payloads. */
  queued = 0
  queuedBytes = 0
  /** Messages with RETAIN, and their payloads. */
  retained = 0
  retainedBytes = 0
  /** Subscriptions whose retained messages were read; those messages, and their payloads. */
  retainReads = 0
  retainMatched = 0
  retainMatchedBytes = 0
  /** Filters, of transient sessions and of persistent ones, and how long their routes took. */
  readonly subscribes = [0, 0]
  readonly subscribeSeconds = [0, 0]
  readonly unsubscribes = [0, 0]
  /** Subscriptions that end with their connection. */
  subscriptions = 0
  /** As of the last tick of the front end. */
  heldBytes = 0
  inFlight = 0
  /** The same, as far as the tick that is under way has come. */
  countedBytes = 0
  countedInFlight = 0
  /** Ticks without a client, and without anything that was counted otherwise. */
  quietTicks = 0
  /** From the PUBLISH of QoS 1 or 2 until it could be answered, in seconds. */
  readonly answers = new Histogram(ANSWER_BOUNDS)
  /** From a PUBLISH of QoS 1 or 2 to a client until its PUBACK or PUBREC: of one message a connection at a time. */
  readonly acknowledgements = new Histogram(ANSWER_BOUNDS)

  /** Takes in what another one has counted, whose clients are gone. */
  add(other: Traffic): void {
    const [own, counts] = [this, other] as unknown as Record<string, number | number[] | Histogram>[]
    for (const [name, count] of Object.entries(counts!)) {
      const sum = own![name]
      if (typeof count === 'number') own![name] = (sum as number) + count
      else if (count instanceof Histogram) (sum as Histogram).add(count)
      else for (const [i, each] of count.entries()) (sum as number[])[i]! += each
    }
  }

  receive(qos: number, count: number, bytes: number): void {
    this.received[qos]! += count
    this.receivedBytes[qos]! += bytes
  }

  send(qos: number, count: number, bytes: number): void {
    this.sent[qos]! += count
    this.sentBytes[qos]! += bytes
  }

  /** A filter that was routed everywhere, or refused by those who route it. */
  subscribed(session: 'transient' | 'persistent', tookMs: number): void {
    const index = session === 'transient' ? 0 : 1
    this.subscribes[index]!++
    this.subscribeSeconds[index]! += tookMs / 1_000
  }
}
