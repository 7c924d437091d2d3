import { isPromise } from '../../base/scheduling/is-promise.ts'
import type { CivilMs } from '../../base/time/civil-time.ts'
import type { SubscriptionOptions } from '../../dist/index.ts'
import type { Permissions, SubscribeDecision } from '../../plugin/index.ts'
import {
  parseStreamFilter,
  type StreamPosition,
  type StreamReader,
  type TakenRecord,
  topicPrefixOf,
} from '../../stream/index.ts'
import type { Client } from '../connection/client-info.ts'
import type { Dependencies } from '../dependencies.ts'
import type { Replay } from '../outbound/replay-sender.ts'
import { RETRY_DELAY_MS } from '../session/refusals.ts'
import { isUndecided, reportDenied } from './acl-checks.ts'
import { mayReplay, notBeforeOf } from './stream-requests.ts'
import type { Subscribed } from './subscriptions.ts'

export type StreamSubscriptionDependencies = Dependencies<'auth' | 'clock' | 'events' | 'streams'>

interface Owner {
  /** Called when records may be sent again. */
  wake(): void
  /** Called when a record was acknowledged or skipped. */
  advanced(): void
}

/** One stream subscription of a connected client: its reader, and what the client may receive from it. */
export class StreamSubscription implements Replay {
  readonly filter: string
  readonly topicPrefix: string
  readonly notBefore: CivilMs | null
  readonly reader: StreamReader
  options: SubscriptionOptions
  subscriptionIds: readonly number[] = []
  /** The position that the session is known to hold. */
  stored: StreamPosition
  /** False until the client has its SUBACK, or its session has resumed. */
  isStarted = false
  readonly #client: Client
  readonly #owner: Owner
  readonly #deps: StreamSubscriptionDependencies
  readonly #hasFilter: boolean
  #isClosed = false
  /** The permissions and the ACL generation for which the next three fields were computed. */
  #permissions: Permissions | null = null
  #generation = 0
  #allowsAll = false
  #isDenied = false
  /** The decisions about `$ROOT/#` by filter, or null while one is pending. Null if `receive` is enough. */
  #roots: Map<string, boolean | null> | null = null

  constructor(
    client: Client,
    owner: Owner,
    deps: StreamSubscriptionDependencies,
    { filter: subscription, options, streamOffset }: Subscribed & { streamOffset?: string },
    position: StreamPosition,
  ) {
    const { name, filter } = parseStreamFilter(subscription)!
    const { tenant, clientId } = client
    this.filter = subscription
    this.notBefore = notBeforeOf({ filter: subscription, streamOffset }, deps.clock)
    this.topicPrefix = topicPrefixOf(subscription)
    this.options = options
    this.setOptions(options)
    this.stored = position
    this.#client = client
    this.#owner = owner
    this.#deps = deps
    this.#hasFilter = filter !== null
    const readable = () => owner.wake()
    // Only MQTT 5 carries `ts`, with which a client resumes, so other clients need not wait for its order.
    const source = { tenant, name, filter, position, isOrdered: client.version === 5 }
    this.reader = deps.streams!.readers.open({ ...source, clientId, subscription, readable })
  }

  setOptions(options: SubscriptionOptions): void {
    this.options = options
    this.subscriptionIds = options.subscriptionId === 0 ? [] : [options.subscriptionId]
  }

  /** A subscription that the ACL has come to deny pauses, so that it misses nothing if it is allowed again. */
  isActive(): boolean {
    if (!this.isStarted) return false
    const { permissions } = this.#client.session.identity!
    const { generation } = this.#deps.auth
    if (permissions !== this.#permissions || generation !== this.#generation) this.#authorize(permissions, generation)
    return !this.#isDenied
  }

  mayReceive(topic: string): boolean | null {
    if (this.#allowsAll) return true
    const isRootAllowed = this.#roots === null || !topic.startsWith('$') || this.#mayReceiveRoot(this.#roots, topic)
    return isRootAllowed && this.#permissions!.receive(topic)
  }

  settle(record: TakenRecord): void {
    if (this.#isClosed) return
    this.reader.settle(record)
    this.#owner.advanced()
  }

  close(): void {
    this.#isClosed = true
    this.reader.close()
  }

  /** As for a live subscription, only rules that this node evaluates are checked again. */
  #authorize(permissions: Permissions, generation: number): void {
    const isLocal = permissions.atHand === true
    const wasDenied = this.#isDenied
    this.#permissions = permissions
    this.#generation = generation
    this.#allowsAll = permissions.all
    this.#roots = this.#hasFilter || (isLocal && permissions.replay !== undefined) ? null : new Map()
    const decision = isLocal ? mayReplay(permissions, this.filter, this.options.qos) : true
    const isRefused = decision !== true && !isPromise(decision) && !isUndecided(decision)
    this.#isDenied = isRefused || permissions.revoked === true
    if (this.#isDenied && !wasDenied) reportDenied(this.#deps.events, this.#client, [this])
  }

  /**
   * A subscription without a filter was authorized as `#`, which does not cover topics that begin with `$`. The provider
   * is asked about each such first level, and its records wait for the decision.
   */
  #mayReceiveRoot(roots: Map<string, boolean | null>, topic: string): boolean | null {
    const filter = `${topic.split('/', 1)[0]}/#`
    if (!roots.has(filter)) {
      roots.set(filter, null)
      const decided = (decision: SubscribeDecision) => {
        if (isUndecided(decision)) {
          return void this.#deps.clock.after(RETRY_DELAY_MS, () => {
            roots.delete(filter)
            this.#owner.wake()
          })
        }
        roots.set(filter, decision === true)
        this.#owner.wake()
      }
      Promise.resolve(this.#permissions!.subscribe(filter, this.options.qos)).then(decided, (error: unknown) =>
        this.#client.closeOnError(error),
      )
    }
    return roots.get(filter) ?? null
  }
}
