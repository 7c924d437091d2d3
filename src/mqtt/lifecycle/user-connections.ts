/**
 * Enforces a user's `connectionsMax` across the cluster. A CONNECT registers here, and then requests every other
 * process's count. Periodic reports, as for tenant quotas, would grow with the number of users, and lag too much for a
 * limit of 1. Concurrent CONNECTs are ordered by a Lamport clock, as in Ricart and Agrawala's mutual exclusion, and each
 * counts only the earlier ones. A user without that limit costs nothing.
 */
import { jsonOrNull } from '../../base/text/json.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { NodeId, TenantId } from '../../domain/ids.ts'
import { bytesCodec, CHANNEL, type Peers, type RequestChannel } from '../../rpc/index.ts'
import { NoResponse, untilKnown } from '../../rpc/no-response.ts'

/** The request is a {@link CountRequest} and the response a number, both as JSON. */
const COUNT: RequestChannel<Uint8Array, Uint8Array> = {
  type: 'request',
  number: CHANNEL.userConnections,
  name: 'user-connections',
  kind: 'raft',
  request: bytesCodec,
  answer: bytesCodec,
}
type CountRequest = [userKey: string, clientId: string, time: number]

interface UserClient {
  readonly tenant: TenantId
  readonly clientId: string
}

interface Registration {
  readonly userKey: string
  readonly clientId: string
  readonly time: number
}

interface Usage {
  /** The number of admitted connections by client id. It is 2 during a takeover. */
  readonly admitted: Map<string, number>
  readonly pending: Set<Registration>
}

export interface OtherServers {
  peers: Pick<Peers, 'node' | 'request' | 'handleRequests' | 'linkState'>
  /** Returns the other live processes that serve clients, and that can respond to a request for their count. */
  nodes(): Iterable<string>
  clock: Clock
}

export class UserConnections {
  readonly #others: OtherServers | undefined
  readonly #users = new Map<string, Usage>()
  readonly #registrations = new Map<UserClient, Registration>()
  #time = 0

  constructor(others?: OtherServers) {
    this.#others = others
    others?.peers.handleRequests(COUNT, (bytes, call) => {
      const request = jsonOrNull(bytes)
      if (!isCountRequest(request)) return call.answer(Buffer.from('0'))
      const [userKey, clientId, time] = request
      this.#time = Math.max(this.#time, time)
      const count = this.#countOthers(userKey, clientId, others.peers.node < call.from ? time : time - 1)
      call.answer(Buffer.from(String(count)))
    })
  }

  /**
   * Counts a connecting client and resolves to true, unless its user has `max` connections with other client ids. Rejects
   * if a process keeps its link open, but does not respond.
   */
  async admit(client: UserClient, user: string, max: number): Promise<boolean> {
    const own = this.#register(client, user)
    const request: CountRequest = [own.userKey, own.clientId, own.time]
    const here = this.#countOthers(...request)
    const nodes = here >= max ? [] : [...(this.#others?.nodes() ?? [])]
    const counts = await Promise.all(nodes.map((node) => this.#request(node as NodeId, request)))
    const fits = counts.reduce((sum, count) => sum + count, here) < max
    if (fits) this.#confirm(own)
    else this.release(client)
    return fits
  }

  /** Counts a connected client whose user has been given a limit. It stays connected even above that limit. */
  add(client: UserClient, user: string): void {
    this.#confirm(this.#register(client, user))
  }

  release(client: UserClient): void {
    const own = this.#registrations.get(client)
    if (own === undefined) return
    this.#registrations.delete(client)
    const { admitted, pending } = this.#users.get(own.userKey)!
    if (!pending.delete(own)) {
      const left = admitted.get(own.clientId)! - 1
      if (left === 0) admitted.delete(own.clientId)
      else admitted.set(own.clientId, left)
    }
    if (admitted.size + pending.size === 0) this.#users.delete(own.userKey)
  }

  #register(client: UserClient, user: string): Registration {
    this.release(client)
    const own = { userKey: `${client.tenant}/${user}`, clientId: client.clientId, time: ++this.#time }
    const usage = this.#users.get(own.userKey) ?? { admitted: new Map(), pending: new Set() }
    usage.pending.add(own)
    this.#users.set(own.userKey, usage)
    this.#registrations.set(client, own)
    return own
  }

  #confirm(own: Registration): void {
    const usage = this.#users.get(own.userKey)
    if (usage?.pending.delete(own)) usage.admitted.set(own.clientId, (usage.admitted.get(own.clientId) ?? 0) + 1)
  }

  /** Counts a user's client ids other than `clientId`: the admitted ones, and those that registered up to `time`. */
  #countOthers(userKey: string, clientId: string, time: number): number {
    const usage = this.#users.get(userKey)
    if (usage === undefined) return 0
    const { admitted, pending } = usage
    let count = admitted.size - (admitted.has(clientId) ? 1 : 0)
    for (const other of pending) {
      if (other.time <= time && other.clientId !== clientId && !admitted.has(other.clientId)) count++
    }
    return count
  }

  /** The connections of a process whose link has failed are not counted, so that their clients can move here. */
  #request(node: NodeId, request: CountRequest): Promise<number> | number {
    const { peers, clock } = this.#others!
    if (peers.linkState(node, COUNT.kind) === 'waiting') return 0
    const bytes = Buffer.from(JSON.stringify(request))
    const attempt = (deadlineMs: number) =>
      new Promise<number | NoResponse>((resolve) => {
        peers.request(node, COUNT, bytes, { deadlineMs }, (error, response) => {
          if (error === null) resolve(Number(Buffer.from(response!).toString()) || 0)
          else resolve(peers.linkState(node, COUNT.kind) === 'open' ? new NoResponse([{ node }]) : 0)
        })
      })
    return untilKnown(clock, "count the user's connections", attempt)
  }
}

function isCountRequest(value: unknown): value is CountRequest {
  return (
    Array.isArray(value) &&
    typeof value[0] === 'string' &&
    typeof value[1] === 'string' &&
    Number.isSafeInteger(value[2])
  )
}
