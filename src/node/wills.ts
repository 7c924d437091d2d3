import type { AuthGate } from '../auth/index.ts'
import type { Clock } from '../base/clock.ts'
import { BrokerError } from '../base/errors.ts'
import type { HybridClock } from '../base/hlc.ts'
import type { Message } from '../base/message.ts'
import { UnderWay } from '../base/task-tracker.ts'
import { type EventBus, failureWord } from '../events/index.ts'
import { type Dedup, ownerNameOf, type WillOwner, type WillPublisher } from '../inbox/index.ts'
import { REASON } from '../mqtt/codec/index.ts'
import type { Router, SessionRoutes } from '../mqtt/index.ts'
import type { NodeRoutes } from './route-gc.ts'

/** A will that is published so long after it was due counts as of then. */
const LATE_MS = 1_000

type WillJudge = Pick<AuthGate, 'mayPublishWill'>

/** What the inbox service asks of the node: wills to publish, routes of ended sessions to take back. */
export class Wills implements WillPublisher {
  readonly #router: Router
  readonly #routes: SessionRoutes
  readonly #events: EventBus
  readonly #auth: WillJudge | undefined
  readonly #hlc: HybridClock
  readonly #clock: Clock
  /** Routes of ended sessions that are being taken back. */
  readonly #removals = new UnderWay()
  readonly nodeGone: WillPublisher['nodeGone']
  readonly renewed: WillPublisher['renewed']

  constructor(
    { router, routes, hlc, nodes }: { router: Router; routes: SessionRoutes; hlc: HybridClock; nodes: NodeRoutes },
    { events, auth }: { events: EventBus; auth?: WillJudge },
    clock: Clock,
  ) {
    this.nodeGone = (node, incarnation) => nodes.takeBack(node, incarnation)
    this.renewed = (incarnation) => nodes.renew(incarnation)

    this.#router = router
    this.#routes = routes
    this.#events = events
    this.#auth = auth
    this.#hlc = hlc
    this.#clock = clock
  }

  async publishWill(owner: WillOwner, will: Message, dedup: Dedup): Promise<void> {
    const { tenant, inbox: client } = owner
    if (this.#isDenied(owner, will)) return
    // Its expiry runs from now on, not from the CONNECT that brought it [MQTT 5.0 3.1.3.2.4]. But where it comes late, since
    // it is tried again, what its client has retained in the meantime stays.
    const timestamp = Math.min(this.#hlc.next(this.#clock.now()), will.timestamp + LATE_MS * 1_024)
    const message = { ...will, timestamp }
    try {
      await this.#router.publishMessage(tenant, message, { ...dedup, repeated: false })
    } catch (error) {
      const quota = error instanceof BrokerError && error.code === 'QUOTA_EXCEEDED'
      const detail = { reason: failureWord(error), topic: will.topic, qos: will.qos, message: (error as Error).message }
      this.#events.report('will.failed', tenant, client, quota ? error.reasonCode : 0, detail)
      if (quota) return // It would be so at each try.
      throw error
    }
    this.#events.report('will.published', tenant, client, 0, { topic: will.topic, qos: will.qos })
  }

  /** It was allowed at CONNECT, which may be long ago. */
  #isDenied({ tenant, inbox: clientId, user }: WillOwner, will: Message): boolean {
    if (user === null || this.#auth === undefined) return false
    if (this.#auth.mayPublishWill({ tenant, user, clientId }, will)) return false
    const { topic, qos } = will
    this.#events.report('publish.denied', tenant, clientId, REASON.NOT_AUTHORIZED, { topic, qos })
    this.#events.drop('not-authorized', tenant, clientId, topic, qos)
    return true
  }

  sessionEnded(...[key, incarnation, subscriptions, , reason]: Parameters<WillPublisher['sessionEnded']>): void {
    this.#events.report('session.stopped', key.tenant, key.inbox, 0, { reason })
    this.#removals.add(this.#routes.removeEnded(key, incarnation, subscriptions))
  }

  async memberLost(...[key, incarnation, group]: Parameters<WillPublisher['memberLost']>): Promise<void> {
    await this.#routes.leave(group, key, incarnation)
  }

  /** Resolves when the sessions that have ended left no route, or after `msMax`: nobody else takes these back. */
  settled(msMax: number): Promise<void> {
    return this.#removals.settled(this.#clock, msMax)
  }

  dropped(...[key, reason, count]: Parameters<WillPublisher['dropped']>): void {
    // Whoever published it has told, with its topic.
    if (reason === 'full-newest') return
    const word = reason === 'full-oldest' ? 'queue-full' : reason
    this.#events.drop(word, key.tenant, ownerNameOf(key.inbox), '', reason === 'offline' ? 0 : 1, count)
  }
}
