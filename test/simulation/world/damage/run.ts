import { seededRandom } from '../../../../src/base/time/clock.ts'
import type { Family } from '../../../../src/kv/engine/engine.ts'
import { checkDisk } from '../disks.ts'
import { Faults } from '../faults.ts'
import { Violation } from '../history.ts'
import type { Machine } from '../node.ts'
import { oneOf, type Plan, planOf } from '../plan.ts'
import type { Counts } from '../run.ts'
import { TENANT } from '../scripted-client.ts'
import { settle } from '../settled-cluster.ts'
import { setRule, votersOf } from '../spread-cluster.ts'
import { BrokerWorld } from '../world.ts'
import { damageRecord, type RecordFault, SILENT_FAULTS, storedRows } from './faults.ts'
import { SCRUB_INTERVAL_MS, Supervisor } from './supervisor.ts'
import { Workload } from './workload.ts'

const MESSAGE_FAMILIES = ['retain', 'inbox', 'stream'] as const
const SETTLE_MS_MAX = 180_000
const POLL_MS = 500
/** Time for deferred writes to reach the disks. */
const PERSIST_MS = 1_500
const ignore = (): void => {}

export interface DamagePlan {
  nodes: number
  fault: RecordFault | 'lost store'
  /** One family for each victim. They differ, so that the damaged replicas of each range are a minority. */
  families: readonly Family[]
  role: 'leader' | 'follower'
  /** In an `outage`, one voter misses the latest writes, then all nodes lose power, and the good copies return last. */
  state: 'running' | 'crashed' | 'outage'
  /** The other faults that follow the damage. */
  meanMs: Plan['meanMs']
}

function damagePlanOf(seed: number): DamagePlan {
  const random = seededRandom(seed * 7_919 + 43)
  const fault = oneOf(random, [...SILENT_FAULTS, 'unreadable record', 'unreadable record', 'lost store'] as const)
  const state = oneOf(random, ['running', 'running', 'crashed', 'outage'] as const)
  const more: Family[] = fault === 'unreadable record' ? ['dist', 'meta', 'raft'] : []
  const families = [oneOf<Family>(random, [...MESSAGE_FAMILIES, ...more])]
  const others = MESSAGE_FAMILIES.filter((family) => family !== families[0])
  const allowsSecond = fault !== 'lost store' && state === 'running' && !more.includes(families[0]!)
  if (allowsSecond && random.below(3) === 0) families.push(oneOf(random, others))
  const { nodes, meanMs: usual } = planOf(seed)
  // A wiped disk would be a second bad copy.
  const { 'wiped disk': _wiped, ...meanMs } = usual
  const role = oneOf(random, ['leader', 'follower'] as const)
  return { nodes, fault, families, role, state, meanMs: seed % 2 === 0 ? meanMs : {} }
}

export interface DamageRunOptions extends Partial<DamagePlan> {
  /** Receives each log line of the nodes. */
  tell?: (line: string) => void
}

/** Runs one seed that damages a minority of the replicas, and checks guarantee M17. Throws if it is violated. */
export async function runDamage(seed: number, { tell, ...given }: DamageRunOptions = {}): Promise<Counts> {
  const plan = { ...damagePlanOf(seed), ...given }
  const it = new BrokerWorld({ seed, nodes: plan.nodes })
  if (tell !== undefined) it.onLogLine = tell
  it.note(JSON.stringify(plan))
  await new DamageRun(it, plan).run(planOf(seed, { nodes: plan.nodes, meanMs: plan.meanMs }))
  return { ...it.counts, simulatedMs: Math.round(it.world.elapsedMs) }
}

class DamageRun {
  readonly #it: BrokerWorld
  readonly #plan: DamagePlan
  readonly #workload: Workload
  readonly #supervisors: Supervisor[]
  readonly #victims: Machine[] = []

  constructor(it: BrokerWorld, plan: DamagePlan) {
    this.#it = it
    this.#plan = plan
    this.#workload = new Workload(it)
    this.#supervisors = it.machines.map((machine) => new Supervisor(it, machine))
    it.onErrorLine = (name, error) => {
      if (this.#victims.some((victim) => victim.name === name) || !error.message.includes('Damage found')) return
      it.world.fail(new Violation(`M17: the good copy on ${name} was taken for damaged`))
    }
    it.onStartError = (machine, error) => this.#supervisors[machine.index]!.catches(error)
  }

  async run(otherFaults: Plan): Promise<void> {
    const it = this.#it
    const { world } = it
    await this.#prepare()
    if (this.#plan.state === 'outage') await this.#outage()
    else this.#strike()
    for (const machine of it.machines) it.start(machine)
    const faults = new Faults(otherFaults, it)
    await this.#serve(otherFaults.durationMs)
    faults.calm()
    await world.run(SCRUB_INTERVAL_MS)
    await this.#within(() => this.#unrepaired())
    const victim = this.#victims[0]!
    await this.#lead(victim)
    await this.#publish(victim, 5)
    for (const machine of it.machines) {
      await world.resolve(this.#workload.checkRecorded(machine))
      await this.#workload.checkRetained(machine)
    }
    await this.#workload.checkQueued(victim)
    for (const { repair } of this.#supervisors) if (repair.status() !== undefined) it.count('repairs reported')
  }

  async #prepare(): Promise<void> {
    const it = this.#it
    await settle(it)
    await setRule(it, 'enabled.leader-spread', 'false')
    await it.world.resolve(this.#workload.create())
    await this.#publish(it.machines[0]!, 30)
    await it.world.run(PERSIST_MS)
    await this.#within(() => this.#unrepaired())
    for (const family of this.#plan.families) this.#victims.push(this.#healthyVoter(family))
    await this.#lead(this.#plan.role === 'leader' ? this.#victims[0]! : this.#healthyVoter(this.#plan.families[0]!))
  }

  #strike(): void {
    const it = this.#it
    const { fault, families, state } = this.#plan
    for (const [i, victim] of this.#victims.entries()) {
      if (state !== 'running') it.crash(victim)
      if (fault === 'lost store') this.#supervisors[victim.index]!.loseStore()
      else {
        const key = damageRecord(victim.process.disk(victim.disk), families[i]!, fault, it.world.random)
        if (key === null) continue
        it.note(`${fault} on ${victim.name} in ${families[i]} at ${JSON.stringify(key.toString('latin1'))}`)
      }
      it.count(fault)
    }
  }

  async #outage(): Promise<void> {
    const it = this.#it
    const victim = this.#victims[0]!
    const lagging = this.#healthyVoter(this.#plan.families[0]!)
    await it.stop(lagging)
    await this.#publish(victim, 10)
    for (const machine of it.machines) it.crash(machine, { powerLoss: true })
    this.#strike()
    it.start(lagging)
    it.start(victim)
    await this.#serve(3 * SCRUB_INTERVAL_MS)
  }

  /** Publishes and reads through random nodes, and splits ranges if the plan has splits. Requests may fail meanwhile. */
  async #serve(durationMs: number): Promise<void> {
    const it = this.#it
    const { world } = it
    const { fault, meanMs } = this.#plan
    const failOnViolation = (error: unknown) => error instanceof Violation && world.fail(error)
    for (let ms = 0; ms < durationMs; ms += POLL_MS) {
      await world.run(POLL_MS)
      if (it.up.length === 0) continue
      const machine = oneOf(world.random, it.up)
      void this.#workload.publish(machine, 2)
      // A record with a valid checksum is served until the scrub has compared it: see docs/repair/damage.md#the-scrub.
      if (!SILENT_FAULTS.some((each) => each === fault)) this.#workload.checkRecorded(machine).catch(failOnViolation)
      if (meanMs.split === undefined) continue
      const { ranges } = machine.node!
      const key = ranges.splitKeyNear('inbox', Buffer.from(`${TENANT}\0${oneOf(world.random, ['h', 'p'])}`))
      if (key !== null) ranges.store.split('inbox', key).then(() => it.count('inbox split'), ignore)
    }
  }

  async #publish(machine: Machine, count: number): Promise<void> {
    const acknowledged = await this.#it.world.resolve(this.#workload.publish(machine, count))
    if (acknowledged < count)
      throw new Violation(`M17: ${machine.name} acknowledged ${acknowledged} of ${count} messages`)
  }

  /** Returns a random machine that is no victim, and has a voter with records in the family. */
  #healthyVoter(family: Family): Machine {
    const service = family === 'meta' || family === 'raft' ? 'inbox' : family
    const voters = votersOf(this.#leaders().find(({ descriptor }) => descriptor.service === service)!.descriptor)
    const machines = this.#it.machines.filter((each) => voters.includes(each.hostId) && !this.#victims.includes(each))
    return oneOf(this.#it.world.random, machines)
  }

  #leaders() {
    return this.#it.up.flatMap(({ node }) => {
      const { store } = node!.ranges
      return store.ranges().flatMap((stats) => (stats.leads ? [{ ...stats, store }] : []))
    })
  }

  /** Makes the machine lead every range in which it votes. */
  #lead(machine: Machine): Promise<void> {
    return this.#within(() => {
      const others = this.#leaders().filter(
        ({ descriptor, store }) =>
          store !== machine.node!.ranges.store && votersOf(descriptor).includes(machine.hostId),
      )
      for (const { descriptor, store } of others) store.transfer(descriptor.id, machine.hostId).catch(ignore)
      return others.length === 0 ? null : `${machine.name} does not lead ${others[0]!.descriptor.id}`
    })
  }

  /** Describes what is left to repair, or returns null. It compares the disks itself, and does not trust the scrub. */
  #unrepaired(): string | null {
    const { machines } = this.#it
    for (const { name, node, index } of machines) {
      const [reason] = [...this.#supervisors[index]!.repair.health(), ...node!.ranges.store.health()]
      if (reason !== undefined || !node!.ready) return `${name}: ${reason?.message ?? 'not ready'}`
    }
    for (const { descriptor, joint } of this.#leaders()) {
      const voters = machines.filter(({ hostId }) => votersOf(descriptor).includes(hostId))
      if (joint || voters.length < 3) return `${descriptor.id} lacks voters`
      const contents = voters.map(({ process, disk }) =>
        Buffer.concat(storedRows(process.disk(disk), descriptor.service, descriptor).flatMap(Object.values)),
      )
      if (contents.some((each) => !each.equals(contents[0]!))) return `the replicas of ${descriptor.id} differ`
    }
    return machines.map(checkDisk).find((what) => what !== null) ?? null
  }

  async #within(missing: () => string | null): Promise<void> {
    const { world } = this.#it
    const endMs = world.elapsedMs + SETTLE_MS_MAX
    for (let what = missing(); what !== null; what = missing()) {
      if (world.elapsedMs > endMs) throw new Violation(`M17: after ${SETTLE_MS_MAX} ms without faults: ${what}`)
      await world.run(POLL_MS)
    }
  }
}
