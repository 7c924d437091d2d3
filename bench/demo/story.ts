/** The steps of the demo. Each changes the cluster, and reports an effect only after it has observed it. */
import { setTimeout as delay } from 'node:timers/promises'
import type { Member, MemberList } from '../../src/cluster/member-list.ts'
import type { BackEnd } from '../../src/loadgen/fleet/back-end.ts'
import type { Fleet } from '../../src/loadgen/fleet/fleet.ts'
import type { Mark } from '../../src/loadgen/remote/html-report.ts'
import { formatCount } from '../../src/loadgen/remote/result.ts'
import { until } from '../../test/support/wait.ts'
import type { LocalCluster, LocalClusterNode } from '../harness/brokers/local-cluster.ts'
import { Ranges } from '../harness/brokers/ranges.ts'
import type { Partition, Peer } from './partition.ts'

/** The range that stores the sessions and their queues. Each fault hits its leader, which is the hardest case. */
const QUEUES = 'inbox-1'

export interface Stage {
  cluster: LocalCluster
  partition: Partition
  fleet: Fleet
  backEnd: BackEnd
  /** How long the devices run undisturbed after each step. */
  pauseSeconds: number
  announce(step: string): void
  report(effect: string): void
}

/** Returns the node that no fault hits, whose console therefore stays reachable. */
export function observerOf(cluster: LocalCluster): LocalClusterNode {
  return cluster.nodes[1]!
}

export function apiOf({ target }: LocalClusterNode): string {
  return `http://${target.host}:${target.apiPort}`
}

export class Story {
  readonly marks: Mark[] = []
  readonly #stage: Stage
  readonly #observer: LocalClusterNode
  readonly #ranges: Ranges

  constructor(stage: Stage) {
    this.#stage = stage
    this.#observer = observerOf(stage.cluster)
    this.#ranges = new Ranges({ url: apiOf(this.#observer) })
  }

  async play(): Promise<void> {
    const devices = this.#stage.fleet.acknowledged.length
    this.#begin('connect', `Connecting ${devices} devices. Each sends a QoS 1 message a second to one back end.`)
    await this.#settle()
    for (const step of [this.#grow, this.#cut, this.#heal, this.#kill]) {
      await step.call(this)
      await this.#settle()
    }
  }

  async #grow(): Promise<void> {
    const { cluster, report } = this.#stage
    this.#begin('n4, n5 added', 'Adding n4 and n5, with the same seed.')
    await cluster.grow(5)
    await untilSeen(this.#observer, cluster.nodes, 'alive')
    report('Five nodes are ready. The sessions stay on the first three until their size or load needs more.')
  }

  async #cut(): Promise<void> {
    const { cluster, partition, report } = this.#stage
    const minority = cluster.nodes.filter(({ name }) => name === 'n3' || name === 'n5')
    const majority = cluster.nodes.filter((node) => !minority.includes(node))
    const members = await membersOf(this.#observer)
    const peerOf = ({ name, child }: LocalClusterNode): Peer => {
      const { address, rpc } = members.find((member) => member.name === name)!
      return { pid: child.pid, ports: [address, rpc!].map((each) => Number(each.split(':').at(-1))) }
    }
    await this.#ranges.lead(QUEUES, 'n3')
    this.#begin('n3, n5 cut off', 'Cutting the network: n1 n2 n4 | n3 n5. n3 leads the range with all the queues.')
    partition.cut(minority.map(peerOf), majority.map(peerOf))
    await this.#untilNewLeader(minority)
    await until('n3 and n5 are not ready', async () => !(await Promise.all(minority.map(isReady))).includes(true))
    report('n3 and n5 still run, but have no quorum, and report that they are not ready.')
    await untilSeen(this.#observer, minority, 'dead')
    report('The majority has declared n3 and n5 dead.')
  }

  async #heal(): Promise<void> {
    const { cluster, partition, report } = this.#stage
    this.#begin('network healed', 'Healing the network.')
    partition.heal()
    for (const node of cluster.nodes) await untilSeen(node, cluster.nodes, 'alive')
    await until('all nodes are ready', async () => (await Promise.all(cluster.nodes.map(isReady))).every(Boolean))
    report('All five nodes see each other and are ready, without a restart.')
  }

  async #kill(): Promise<void> {
    const { cluster, report } = this.#stage
    const seed = cluster.nodes[0]!
    await this.#ranges.lead(QUEUES, seed.name)
    this.#begin('n1 killed', 'Killing n1 with SIGKILL. It is the seed, and now leads the queues.')
    await cluster.kill(seed)
    await this.#untilNewLeader([seed])
    await untilSeen(this.#observer, [seed], 'dead')
    report('The others have declared n1 dead.')
  }

  #begin(label: string, step: string): void {
    this.marks.push({ at: this.#stage.fleet.seconds, label })
    this.#stage.announce(step)
  }

  async #untilNewLeader(lost: readonly LocalClusterNode[]): Promise<void> {
    const leader = await until(`${QUEUES} has a new leader`, async () => {
      const leader = (await this.#ranges.list()).find(({ id }) => id === QUEUES)?.leader
      return !lost.some(({ name }) => name === leader) && leader
    })
    this.#stage.report(`${leader} has been elected to lead the queues.`)
  }

  /** Lets the devices run, and waits until all clients are online and messages are acknowledged. */
  async #settle(): Promise<void> {
    const { fleet, backEnd, pauseSeconds, report } = this.#stage
    const { counts } = fleet.recorder
    const devices = fleet.acknowledged.length
    const wanted = counts.acknowledged + devices
    await delay(pauseSeconds * 1000)
    await until(
      () => `all clients are online and sending: ${counts.online} of ${devices} devices are online`,
      () => counts.online === devices && backEnd.isOnline && counts.acknowledged >= wanted,
    )
    const totals = `${formatCount(counts.arrivals - devices)} reconnects, ${formatCount(counts.acknowledged)} messages`
    report(`All ${devices} devices are online. So far: ${totals} acknowledged.`)
  }
}

async function membersOf(node: LocalClusterNode): Promise<Member[]> {
  return ((await (await fetch(`${apiOf(node)}/api/v1/members`)).json()) as MemberList).members
}

async function untilSeen(by: LocalClusterNode, nodes: readonly LocalClusterNode[], state: string): Promise<void> {
  await until(`${by.name} sees ${nodes.map(({ name }) => name).join(', ')} as ${state}`, async () => {
    const members = await membersOf(by)
    return nodes.every(({ name }) => members.some((member) => member.name === name && member.state === state))
  })
}

async function isReady(node: LocalClusterNode): Promise<boolean> {
  const response = await fetch(`${apiOf(node)}/readyz`)
  await response.body?.cancel()
  return response.ok
}
