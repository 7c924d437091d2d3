import { expect, test } from 'vitest'
import { encodeRole, encodeUser } from '../../../src/auth/builtin/records.ts'
import { hashPasswordForMosquitto } from '../../../src/auth/password.ts'
import { clusterTolerance } from '../../../src/features/overview/placement.ts'
import { fewerInCi } from '../../suite/long.ts'
import { ALLOW_ALL } from '../../support/roles.ts'
import { moveVoter } from './move-voter.ts'
import type { Machine } from './node.ts'
import { connected, PERSISTENT_SESSION, ScriptedClient, TENANT } from './scripted-client.ts'
import { settle } from './settled-cluster.ts'
import { setRule, until } from './spread-cluster.ts'
import { BrokerWorld } from './world.ts'

const PASSWORD = 'secret'
/** One iteration needs no thread, which the simulator could not control. */
const passwordHash = await hashPasswordForMosquitto(PASSWORD, 1)

const splitsOf = ({ node }: Machine) => clusterTolerance(node!.ranges, { of: (id) => id }).networkSplits
const namesOf = (machines: Machine[]) => machines.map(({ name }) => name).sort()
const readyOf = (machines: Machine[]) => namesOf(machines.filter(({ node }) => node!.ready))
const loginOf = (user: string) => ({ username: `${TENANT}/${user}`, password: Buffer.from(PASSWORD) })

/** @param zones one letter for the zone of each node, or `-` for none */
async function securedCluster(seed: number, zones: string): Promise<BrokerWorld> {
  const it = new BrokerWorld({ seed, nodes: zones.length })
  for (const machine of it.machines) machine.zone = zones[machine.index] === '-' ? null : zones[machine.index]!
  it.auth = 'builtin'
  await settle(it)
  await until(it, () => it.up.every((machine) => splitsOf(machine)?.tolerates === 'any-split'))
  await addUser(it, it.machines, 'old')
  return it
}

async function addUser(it: BrokerWorld, machines: Machine[], name: string): Promise<void> {
  const user = encodeUser({
    tenant: TENANT,
    name,
    passwordHash,
    roles: [],
    disabled: false,
    clientId: null,
    createdMs: 0,
  })
  const role = encodeRole({ tenant: TENANT, name: 'default', ...ALLOW_ALL })
  await it.world.resolve(machines[0]!.node!.ranges.records.write([role, user]))
  for (const { node } of machines) await it.world.resolve(node!.ranges.records.sync())
}

/** Clients that use all ranges, and the payloads that a back end must therefore receive. */
class Devices {
  readonly owed: string[] = []
  readonly retained: string[] = []
  readonly #it: BrokerWorld

  constructor(it: BrokerWorld) {
    this.#it = it
  }

  /** Does what an ordinary device does. Every request must succeed at its first attempt. */
  async arrive(machine: Machine, id: string, { user = 'old', resumes = false } = {}): Promise<ScriptedClient> {
    const { world } = this.#it
    const client = new ScriptedClient(this.#it, machine)
    const will = { topic: `up/will/${id}`, payload: Buffer.from(`will of ${id}`), qos: 1, retain: false } as const
    const connack = await world.resolve(client.connect(id, { will, ...PERSISTENT_SESSION, ...loginOf(user) }))
    expect(connack).toMatchObject({ code: 0, present: resumes })
    const topic = `up/state/${id}/${machine.name}`
    expect(await world.resolve(client.publish(topic, topic, { retain: true }))).toMatchObject({ code: 0 })
    this.owed.push(topic)
    this.retained.push(topic)
    for (const filter of ['down', topic])
      expect(await world.resolve(client.subscribe(filter))).toMatchObject({ code: 1 })
    await world.runUntil(() => client.got.includes(topic), 5_000)
    return client
  }

  /** Publishes a message that may be refused. */
  attempt(client: ScriptedClient, payload: string): void {
    if (!client.closed)
      void client.publish('up/data', payload).then(({ code }) => code < 0x80 && this.owed.push(payload))
  }
}

/** Cuts `serving` off from the other nodes, checks that it serves completely, and that healing loses nothing. */
async function expectToServe(it: BrokerWorld, serving: Machine[], meanwhile = async () => {}): Promise<void> {
  const others = it.machines.filter((machine) => !serving.includes(machine))
  const devices = new Devices(it)
  const backEnd = { id: 'back-end', ...PERSISTENT_SESSION, ...loginOf('old') }
  ;(await connected(it, others[0]!, { filters: ['up/#'], ...backEnd })).leave('disconnect')
  await connected(it, others[0]!, { id: 'dashboard', filters: ['up/#'], ...loginOf('old') })
  const residents: ScriptedClient[] = []
  for (const machine of it.machines) residents.push(await devices.arrive(machine, `resident-${machine.name}`))
  for (const [at, { name }] of serving.entries()) await devices.arrive(others[at % others.length]!, `mover-${name}`)

  it.split(serving)
  for (let step = 0; step < 40; step++) {
    if (step % 4 === 0) for (const [at, client] of residents.entries()) devices.attempt(client, `${at}/${step}`)
    await it.world.run(500)
    // The other side has 10 s to notice.
    expect(readyOf(step < 19 ? serving : it.machines), `step ${step}`).toEqual(namesOf(serving))
  }
  expect(namesOf(serving.filter(({ index }) => residents[index]!.closed))).toEqual([])
  expect(await it.world.resolve(residents[serving[0]!.index]!.publish('down', 'queued'))).toMatchObject({ code: 0 })
  await meanwhile()

  await addUser(it, serving, 'new')
  const watcher = await connected(it, serving[0]!, { id: 'watcher', filters: ['up/will/+'], ...loginOf('new') })
  for (const machine of serving) {
    const mover = await devices.arrive(machine, `mover-${machine.name}`, { resumes: true })
    ;(await devices.arrive(machine, `new-${machine.name}`, { user: 'new' })).leave('cut')
    await until(it, () => mover.got.includes('queued') && watcher.got.includes(`will of new-${machine.name}`), 5_000)
  }
  expect(readyOf(it.machines)).toEqual(namesOf(serving))

  it.heal()
  await until(it, () => it.up.every(({ node }) => node!.dataPlane.health().reasons.length === 0))
  const queue = await connected(it, others[0]!, backEnd)
  const states = await connected(it, others[0]!, { id: 'states', filters: ['up/state/#'], ...loginOf('old') })
  const owed = [...devices.owed, ...others.map(({ name }) => `will of resident-${name}`)]
  await it.world.run(3_000)
  expect(owed.filter((payload) => !queue.got.includes(payload))).toEqual([])
  expect(states.got.toSorted()).toEqual(devices.retained.toSorted())
  expect(Object.keys(it.counts).filter((event) => event.startsWith('Slow node'))).toEqual([])
}

/** Returns the machines at `positions`, where the nodes that `status` names as deciding come first. */
function sideOf(it: BrokerWorld, positions: string): Machine[] {
  const { decidedBy } = splitsOf(it.machines[0]!)!
  const decides = ({ hostId }: Machine) => Number(decidedBy.includes(hostId))
  const ordered = it.machines.toSorted((a, b) => decides(b) - decides(a))
  return [...positions].map((position) => ordered[Number(position)]!)
}

/** Of each of the 15 splits of five nodes, the side that has at least two of the first three. */
const SIDES_OF_FIVE = ['01', '02', '12', '012']
  .flatMap((voters) => ['', '3', '4', '34'].map((rest) => voters + rest))
  .slice(0, -1)

test.each(fewerInCi(SIDES_OF_FIVE))('five nodes are split, and the side of nodes %s serves', async (positions) => {
  const it = await securedCluster(Number(positions), '-----')
  await expectToServe(it, sideOf(it, positions))
})

test.for([
  ['---', '12'],
  ['----', '02'],
  ['------', '125'],
  ['-------', '01'],
  ['------------', '12'],
  ['aabbcc', '02'],
] as const)(
  'nodes in the zones %s are split, and the side of nodes %s serves',
  { tags: 'long' },
  async ([zones, positions]) => {
    const it = await securedCluster(zones.length, zones)
    await expectToServe(it, sideOf(it, positions))
  },
)

test.for([
  ['aabb', 'a'],
  ['aabbb', 'a'],
  ['aabbcc', 'a'],
  ['aaaabc', 'a'],
  ['aabbccdd', 'ab'],
  ['aabbccdd', 'ad'],
] as const)('of the zones %s, %s is split off, and one side serves', { tags: 'long' }, async ([zones, part]) => {
  const it = await securedCluster(zones.length, zones)
  const isInPart = ({ zone }: Machine) => part.includes(zone!)
  const partServes = sideOf(it, '012').filter(isInPart).length >= 2
  await expectToServe(
    it,
    it.machines.filter((machine) => isInPart(machine) === partServes),
  )
})

test.for(['aaabbb', 'aabbcc'])(
  'with ranges apart in %s, the zones that status names serve',
  { tags: 'long' },
  async (zones) => {
    const it = await securedCluster(4, zones)
    await moveVoter(it, 'inbox')
    const splits = splitsOf(it.machines[0]!)!
    expect(splits).toMatchObject({ tolerates: 'zone-splits', cause: 'disabled', apart: ['inbox-1'] })
    await expectToServe(
      it,
      it.machines.filter(({ zone }) => splits.decidedBy.slice(0, 2).includes(zone!)),
    )
  },
)

test('a side of two serves after it has lost power during the split', { tags: 'long' }, async () => {
  const it = await securedCluster(1, '-----')
  const serving = sideOf(it, '12')
  await expectToServe(it, serving, async () => {
    for (const machine of serving) it.crash(machine, { powerLoss: true })
    for (const machine of serving) it.start(machine)
    await it.world.run(15_000)
  })
})

test.for(['12', '123'])(
  'a split outlasts the wait for dead nodes, on the side of nodes %s',
  { tags: 'long' },
  async (positions) => {
    const it = await securedCluster(2, '-------')
    await setRule(it, 'replaceDeadAfterMs', '20000')
    await expectToServe(it, sideOf(it, positions), () => it.world.run(60_000))
  },
)

test('after the command that status names, three of seven nodes serve', { tags: 'long' }, async () => {
  const it = await securedCluster(3, '-------')
  const tolerance = () => clusterTolerance(it.machines[0]!.node!.ranges, { of: (id) => id })
  const [, rule, value] = /^flockmq balancers set (\S+) (\S+)$/.exec(tolerance().twoFailuresCommand!)!
  await setRule(it, rule!, value!)
  await until(it, () => tolerance().nodeFailures === 2 && tolerance().networkSplits?.tolerates === 'any-split')
  expect(tolerance().twoFailuresCommand).toBeUndefined()
  await expectToServe(it, sideOf(it, '234'))
})
