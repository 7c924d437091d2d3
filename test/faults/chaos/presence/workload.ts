import type { Packet } from 'mqtt-packet'
import { until } from '../../../../bench/harness/until.ts'
import { Peer, type PeerOptions } from '../../durability/peer.ts'
import { untilReal } from '../../durability/process-node.ts'
import type { Cluster } from '../cluster.ts'
import type { ChaosWorkload } from '../workload.ts'
import { PresenceChecker } from './checker.ts'

export const PRESENCE_ON = 'tenants.default.presence=true'
/** Without faults, every state is true within this time. It covers a node lease, the fence and an election. */
const SETTLE_MS_MAX = 60_000
/** Interval at which the watchers take turns to move to another node. */
const MOVE_MS = 1_500

/** A subscriber of all presence states. Each connection of a clean session is a subscriber of its own. */
class Watcher extends Peer {
  subscribed = false
  readonly #checker: PresenceChecker

  constructor(options: PeerOptions, checker: PresenceChecker) {
    super(options)
    this.#checker = checker
  }

  resubscribe(): void {
    this.subscribed = false
    this.drop()
  }

  protected override connected(): void {
    if (this.subscribed) return
    this.send({ cmd: 'subscribe', messageId: 1, subscriptions: [{ topic: '$presence/#', qos: 1 }] })
  }

  protected override received(packet: Packet): void {
    if (packet.cmd === 'suback') {
      this.subscribed = packet.granted[0] === 1
      if (!this.subscribed) this.drop()
    } else if (packet.cmd === 'publish') {
      const { topic, payload, dup, messageId } = packet
      this.#checker.received(this.clientId, { topic, payload: payload.toString(), dup })
      this.send({ cmd: 'puback', messageId: messageId! })
    } else this.notice('protocol', `unexpected ${packet.cmd}`)
  }

  protected override disconnected(): void {
    if (this.transient) this.forgotten()
  }

  protected override forgotten(): void {
    this.subscribed = false
    this.#checker.forget(this.clientId)
  }
}

/** Watches the presence of all clients of a run, through two persistent sessions and two clean ones. */
export class PresenceWorkload {
  readonly checker: PresenceChecker
  readonly #crowd: ChaosWorkload
  readonly #persistent: Watcher[]
  readonly #clean: Watcher[]
  #timer: NodeJS.Timeout | undefined

  constructor(crowd: ChaosWorkload) {
    this.#crowd = crowd
    this.checker = new PresenceChecker((clientId, detail) => crowd.checker.report('presence', clientId, detail))
    const pair = (name: string, transient: boolean) =>
      [0, 1].map((i) => new Watcher({ ...crowd.optionsOf(`${name}${i + 1}`, i), transient }, this.checker))
    this.#persistent = pair('presence-persistent', false)
    this.#clean = pair('presence-clean', true)
  }

  get #watchers(): Watcher[] {
    return [...this.#persistent, ...this.#clean]
  }

  /** Waits until all nodes record presence, and subscribes. Call it before any other client connects. */
  async start(cluster: Cluster): Promise<void> {
    for (const node of cluster.nodes) {
      await until(`presence is on at ${node.name}`, async () => {
        const response = await node.fetch('GET', '/api/v1/tenants/default/presence')
        await response.body?.cancel()
        return response.ok
      })
    }
    for (const watcher of this.#watchers) watcher.join()
    await until('the watchers of presence have subscribed', async () => this.#watchers.every((each) => each.subscribed))
  }

  /** Starts moving one watcher of each kind between the nodes. */
  begin(): void {
    let turn = 0
    this.#timer = setInterval(() => (turn++ % 2 === 0 ? this.#persistent : this.#clean)[0]!.drop(), MOVE_MS)
  }

  /**
   * After the faults are repaired, checks that the last state that each watcher has of each client is true.
   * @param others the clients of other workloads. A client that is not listed anywhere must be offline.
   */
  async verify(others: readonly Peer[]): Promise<void> {
    clearInterval(this.#timer)
    // A clean session may miss messages during a fault. On a new connection it reads the stored states.
    for (const watcher of this.#clean) watcher.resubscribe()
    const clients = [...this.#crowd.clients, ...others, ...this.#watchers]
    const isTrue = ({ clientId, subscribed }: Watcher) =>
      subscribed && this.checker.differences(clientId, clients).length === 0
    await untilReal(() => this.#watchers.every(isTrue), SETTLE_MS_MAX)
    for (const { clientId } of this.#watchers) this.checker.verify(clientId, clients)
  }

  end(): void {
    clearInterval(this.#timer)
    for (const watcher of this.#watchers) watcher.leave(false)
  }
}
