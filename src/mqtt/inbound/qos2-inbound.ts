import { BrokerError } from '../../base/errors.ts'
import { hashBytes } from '../../base/fnv.ts'
import type { Message } from '../../base/message.ts'
import type { Owner } from '../../inbox/index.ts'
import { hashKey } from '../client-registry/hash.ts'
import { PACKET } from '../codec/index.ts'
import type { Connection } from '../connection/connection.ts'

/** A publish on its way. */
interface Numbered {
  /** Its place among those of the connection. */
  at: number
  packetId: number
  message: Message
}

interface Failure extends Numbered {
  error: Error
  /** Where the client is not told, it comes again under its number. */
  keepsNumber: boolean
}

/**
 * QoS 2 from a persistent session: the number of each publish is committed before it is routed, so that inboxes know it
 * when it comes again.
 *
 * Those that wait until they may be matched are given up with the connection, and their numbers with them, and so is all
 * that came after one that was given up. The client sends all of them again: nothing that came later has gone before, and
 * they are new to everybody. An MQTT 5 client gets a negative PUBREC for each failure, and `refused-publishes.ts` keeps its
 * later publishes in order.
 */
export class NumberedPublishes {
  readonly #connection: Connection
  readonly #waiting = new Set<(error: Error) => void>()
  /** Those whose client is yet to be told, by packet id. */
  readonly #failed = new Map<number, Failure>()
  /** The first one that comes again, all those behind it too: they must not overtake it. */
  #givenUp: Failure | null = null

  constructor(connection: Connection) {
    this.#connection = connection
  }

  receive(owner: Owner, packetId: number, message: Message, dup: boolean): void {
    const { front, intake, tenant } = this.#connection
    const publish: Numbered = { at: intake.nextPosition, packetId, message }
    const settle = intake.expectAnswer(PACKET.PUBREC, packetId, message.topic, message.payload.length)
    const fail = (error: Error, keepsNumber: boolean) => {
      this.#fail({ ...publish, error, keepsNumber })
      settle(error, 0)
    }
    front.inbox.receive(owner, packetId, dup ? digestOf(message) : null).then(
      (assigned) => {
        const refuse = (error: Error) => {
          if (!assigned.repeated) front.inbox.release(owner, packetId).catch(() => {})
          fail(error, assigned.repeated)
        }
        this.#whenFree(publish, refuse, () => {
          this.#connection.publishedFar = true
          front.router.publishKept(tenant, message, { publisher: owner.inbox, ...assigned }, (error, matched) => {
            // Somebody may have it.
            if (error !== null) fail(error, true)
            else settle(null, matched)
          })
        })
      },
      // The number may have been committed, now or for an earlier transmission.
      (error: Error) => fail(error, true),
    )
  }

  /** The client is told that a publish failed, in its turn. It may not hear it: its connection ends, and it sends it again. */
  told(owner: Owner, packetId: number): void {
    const failure = this.#failed.get(packetId)
    this.#failed.delete(packetId)
    if (failure === undefined || !this.#tells) return
    if (failure.keepsNumber)
      this.#connection.front.inbox.refuse(owner, packetId, digestOf(failure.message)).catch(() => {})
  }

  /** The connection is gone; its session is not given up yet. */
  close(): void {
    const error = new BrokerError('CANCELLED', 'Cannot route a publish: its connection is gone')
    for (const refuse of [...this.#waiting]) refuse(error)
  }

  #fail(failure: Failure): void {
    this.#failed.set(failure.packetId, failure)
    // Where the client is told, it goes on as it likes.
    if (!this.#tells && failure.at < (this.#givenUp?.at ?? Number.POSITIVE_INFINITY)) this.#givenUp = failure
  }

  /** Why a publish may not go on: it would overtake one that comes again, or may. */
  #failedBefore({ at, packetId, message }: Numbered): Error | null {
    if (this.#givenUp !== null && this.#givenUp.at < at) return this.#givenUp.error
    return this.#connection.intake.refusalFor(packetId, message.topic, at)
  }

  get #tells(): boolean {
    return this.#connection.version === 5 && this.#connection.session.state === 'open'
  }

  /** Calls one of both: when the message may be matched, and nothing before it has failed. */
  #whenFree(publish: Numbered, refuse: (error: Error) => void, go: () => void): void {
    const { front, tenant } = this.#connection
    const before = this.#failedBefore(publish)
    if (before !== null) return refuse(before)
    const end = (error: Error | null) => {
      if (!this.#waiting.delete(end)) return
      const reason = error ?? this.#failedBefore(publish)
      if (reason === null) go()
      else refuse(reason)
    }
    this.#waiting.add(end)
    front.router.whenSure(tenant, publish.message, end)
  }
}

/** 32 bits, unsigned. */
export function digestOf({ topic, payload }: Message): number {
  return (hashKey(topic) ^ hashBytes(payload, 0, payload.length)) >>> 0
}
