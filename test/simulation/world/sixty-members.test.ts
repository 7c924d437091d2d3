/** The cluster of the example in docs/operations/scaling.md: twelve nodes with four workers each, which are 60 members. */
import { expect, test } from 'vitest'
import { seeds } from '../simulator/seeds.ts'
import { Fleet } from './fleet.ts'
import { LivenessWatch } from './liveness.ts'
import type { Machine, Node } from './node.ts'
import { PERSISTENT_SESSION, ScriptedClient, TENANT } from './scripted-client.ts'
import { configOf } from './setup.ts'
import { led, setRule, until, votersOf } from './spread-cluster.ts'
import { BrokerWorld } from './world.ts'

const NODES = 12
const WORKERS = 4
const DEVICES = 96
const PUBLISH_MS = 2_000
const TIMEOUT_MS = 10_000

/** Starts, kills and cuts off whole nodes: a main process together with its workers. */
class Cluster {
  readonly it: BrokerWorld
  readonly mains: Machine[]
  readonly workers: Machine[]

  constructor(seed: number) {
    this.it = new BrokerWorld({ seed, nodes: NODES * (1 + WORKERS) })
    this.mains = this.it.machines.slice(0, NODES)
    this.workers = this.it.machines.slice(NODES)
    for (const main of this.mains) main.config = configOf([`node.workers=${WORKERS}`])
    for (const [i, worker] of this.workers.entries())
      worker.worker = { index: 1 + Math.floor(i / NODES), parent: this.mains[i % NODES]! }
  }

  processesOf(mains: readonly Machine[]): Machine[] {
    return this.it.machines.filter((each) => mains.includes(each.worker?.parent ?? each))
  }

  /** A main process starts its workers once it has joined the cluster. */
  async start(mains: readonly Machine[]): Promise<void> {
    const { it } = this
    for (const main of mains) it.start(main)
    await until(it, () => mains.every(({ node }) => node!.gossip.cluster?.founding === false))
    for (const machine of this.processesOf(mains)) it.start(machine)
    await this.untilWhole()
  }

  /** Runs until every running process is ready, and sees exactly the running ones as alive. */
  async untilWhole(): Promise<void> {
    const { it } = this
    const isWhole = ({ node }: Machine) => node!.ready && aliveAt(node!) === it.up.length
    await until(it, () => it.up.every(isWhole))
  }

  /** Chooses up to `count` nodes without which every range still has a quorum. */
  minorityWith(first: Machine, count: number): Machine[] {
    const ranges = [...led(this.it), ...this.leaderOf('cluster').node!.ranges.led('cluster')].map(votersOf)
    const chosen = [first]
    for (const main of this.mains.filter((each) => each !== first)) {
      const ids: string[] = [...chosen, main].map(({ hostId }) => hostId)
      const keepQuorums = ranges.every((voters) => 2 * voters.filter((id) => ids.includes(id)).length < voters.length)
      if (keepQuorums && chosen.length < count) chosen.push(main)
    }
    return chosen
  }

  leaderOf(service: string): Machine {
    return this.mains.find(({ node }) => node !== null && node.ranges.led(service).length > 0)!
  }
}

/** A publisher that numbers its QoS 1 messages, and a persistent subscriber on another node. Both move on after a failure. */
class Pair {
  /** The number of messages that were acknowledged to the publisher. */
  acknowledged = 0
  /** The highest number that has arrived. Repeats are allowed, and gaps are not. */
  received = 0
  readonly gaps: string[] = []
  isPublishing = true
  readonly #cluster: Cluster
  readonly #index: number

  constructor(cluster: Cluster, index: number) {
    this.#cluster = cluster
    this.#index = index
    void this.#subscribe().catch((error: unknown) => cluster.it.world.fail(error))
  }

  async #subscribe(): Promise<void> {
    for (let at = this.#index + 1, isFirst = true; ; at++) {
      const client = await this.#connect(at, `${letterOf(this.#index)}-sub${this.#index}`)
      if (client === null) continue
      if (isFirst && (await client.subscribe(`pair/${this.#index}`)).code !== 1) continue
      if (isFirst) void this.#publish()
      isFirst = false
      if (!client.closed) await new Promise<void>((resolve) => (client.onClosed = resolve))
    }
  }

  async #publish(): Promise<void> {
    for (let at = this.#index; this.isPublishing; at++) {
      const client = await this.#connect(at, `${letterOf(this.#index)}-pub${this.#index}`)
      while (client !== null && !client.closed && this.isPublishing) {
        const sent = client.publish(`pair/${this.#index}`, String(this.acknowledged + 1))
        if (await this.#succeeds(client, sent)) this.acknowledged++
        await this.#wait(PUBLISH_MS)
      }
    }
  }

  async #connect(at: number, id: string): Promise<ScriptedClient | null> {
    const { it, workers } = this.#cluster
    await this.#wait(PUBLISH_MS * it.world.random.float())
    const machine = workers[at % workers.length]!
    if (!machine.node?.isListening) return null
    const client = new ScriptedClient(it, machine)
    client.onPublish = ({ payload }) => {
      const number = Number(String(payload))
      if (number > this.received + 1) this.gaps.push(`pair ${this.#index}: ${number} follows ${this.received}`)
      this.received = Math.max(this.received, number)
    }
    return (await this.#succeeds(client, client.connect(id, PERSISTENT_SESSION))) ? client : null
  }

  /** Closes the connection if the request is refused or times out. */
  async #succeeds(client: ScriptedClient, request: Promise<{ code: number }>): Promise<boolean> {
    const cancel = this.#cluster.it.world.clock.after(TIMEOUT_MS, () => client.leave('cut'))
    const { code } = await request
    cancel()
    if (code >= 0x80) client.leave('cut')
    return code < 0x80
  }

  #wait(ms: number): Promise<void> {
    return new Promise((resolve) => void this.#cluster.it.world.clock.after(ms, resolve))
  }
}

function aliveAt({ broker }: Node): number {
  return broker.cluster.memberList.withWorkers().filter(({ state }) => state === 'alive').length
}

/** Spreads the client ids over the three ranges of `inbox`. */
function letterOf(index: number): string {
  return 'akt'[index % 3]!
}

for (const seed of seeds(1)) {
  const name = `60 members lose no message through joins, a node's death and a partition, seed=${seed}`
  test(name, { timeout: 1_800_000 }, async () => {
    const cluster = new Cluster(seed)
    const { it, mains, workers } = cluster
    const { world } = it
    const stalls: string[] = []
    it.onLogLine = (line) => {
      if (line.includes('Process stalled')) stalls.push(line)
    }
    await cluster.start(mains.slice(0, 1))
    const cuts = ['h', 'p'].map((cut) => Buffer.from(`${TENANT}\0${cut}`).toString('hex'))
    await setRule(it, 'services.inbox.preSplit', cuts.join())
    await setRule(it, 'coolDownMs', '1000')
    await cluster.start(mains.slice(1, 9))
    await until(it, () => led(it).length === 5 && led(it).every((range) => votersOf(range).length === 3))

    const fleet = new Fleet(it, { devices: DEVICES, intervalMs: 10_000, machines: workers })
    const pairs = workers.map((_, i) => new Pair(cluster, i))
    /** Runs until every client is online, and every pair has passed two more messages. */
    const untilServed = async () => {
      const goals = pairs.map(({ acknowledged }) => acknowledged + 2)
      const isOnline = () => fleet.allOnline && fleet.reported('online') === DEVICES
      await until(it, () => isOnline() && pairs.every(({ received }, i) => received >= goals[i]!), 90_000)
    }
    await fleet.startBackEnd()
    fleet.arrive(2_000)
    await untilServed()

    // Three nodes join under traffic, and disturb no member and no client.
    const liveness = new LivenessWatch(it)
    await cluster.start(mains.slice(9))
    await untilServed()
    expect(it.up).toHaveLength(60)
    expect(mains[0]!.node!.ranges.meta.state.members.size).toBe(60)
    expect(mains[0]!.node!.broker.cluster.memberList.list().members).toHaveLength(NODES)
    expect([liveness.incidents, fleet.counts.dropped, fleet.counts.unacknowledged]).toEqual([[], 0, 0])

    // A node that leads sessions loses power. Only its own clients notice, and it returns.
    const victim = cluster.leaderOf('inbox')
    for (const machine of cluster.processesOf([victim])) it.crash(machine, { powerLoss: true })
    await cluster.untilWhole()
    await untilServed()
    await cluster.start([victim])
    await untilServed()
    expect([liveness.incidents, fleet.counts.dropped, fleet.counts.unacknowledged]).toEqual([[], 0, 0])

    // Four nodes are cut off, among them the leader of the routes. The other eight keep every quorum.
    const minority = cluster.minorityWith(cluster.leaderOf('dist'), 4)
    expect(minority).toHaveLength(4)
    it.split(cluster.processesOf(minority))
    await world.run(20_000)
    await untilServed()
    it.heal()
    await cluster.untilWhole()
    await untilServed()

    // A message from one worker reaches a new clean subscriber on each of the 48.
    const listeners = workers.map((machine) => new ScriptedClient(it, machine))
    await world.resolve(
      Promise.all(listeners.map((each, i) => each.connect(`l${i}`).then(() => each.subscribe('all')))),
    )
    expect(await world.resolve(listeners[0]!.publish('all', 'hello'))).toMatchObject({ code: 0 })
    await until(it, () => listeners.every(({ got }) => got.length > 0))
    expect(listeners.map(({ got }) => got)).toEqual(workers.map(() => ['hello']))

    for (const pair of pairs) pair.isPublishing = false
    await until(it, () => pairs.every(({ received, acknowledged }) => received >= acknowledged))
    expect(pairs.flatMap(({ gaps }) => gaps)).toEqual([])
    // Work takes no time here, so no process may believe that it has stalled.
    expect(stalls).toEqual([])
    expect(
      led(it)
        .flatMap(votersOf)
        .filter((id) => workers.some(({ hostId }) => hostId === id)),
    ).toEqual([])
  })
}
