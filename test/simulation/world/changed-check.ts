/** Checks that a rule with `changed` hides no change, while publishers on all nodes share a few input and output topics. */
import { checkDisk } from './disks.ts'
import { Faults } from './faults.ts'
import { Violation } from './history.ts'
import { oneOf, type Plan, planOf } from './plan.ts'
import type { Counts } from './run.ts'
import { saveRules } from './save-rules.ts'
import { connected, PERSISTENT_SESSION, ScriptedClient, TENANT } from './scripted-client.ts'
import { settledCluster } from './settled-cluster.ts'
import { until } from './spread-cluster.ts'

const RULE = {
  name: 'c',
  filter: 'in/+/+',
  when: 'payload.v < 2',
  changed: 'payload.v',
  publish: { topic: 'out/{topic[1]}' },
}
/** The value for which `when` is false. */
const SILENT = 2
const FAULTS: Plan['meanMs'] = { crash: 5_000, 'symmetric partition': 6_000, transfer: 700 }
const TOPICS = 6
/** The input topics of each output topic. */
const ROOMS = 2
const STEP_MS = 15
const NEVER = Number.POSITIVE_INFINITY

/** Times are positions in the order of all events. */
interface Sent {
  id: number
  topic: number
  room: number
  v: number
  connection: number
  sentAt: number
  ackedAt: number
}

export async function runChanged(seed: number, given: Partial<Plan> = {}): Promise<Counts> {
  const drawn = planOf(seed, given)
  const plan = { ...drawn, meanMs: given.meanMs ?? { ...FAULTS, ...drawn.meanMs } }
  const it = await settledCluster(seed, plan.nodes)
  const { world } = it
  const { random } = world
  await world.resolve(saveRules(it, [RULE], TENANT))
  const session = { id: 'reader', clean: false, properties: { sessionExpiryInterval: 0xffffffff } }
  ;(await connected(it, it.machines[0]!, { ...session, filters: ['out/#'] })).leave('disconnect')

  const sent: Sent[] = []
  const values = Array<number>(TOPICS).fill(0)
  const publishers = new Map<string, { client: ScriptedClient; connection: number }>()
  let now = 0
  const act = (topic: number) => {
    const machine = oneOf(random, it.machines)
    const publisher = publishers.get(machine.name)
    if (publisher === undefined || publisher.client.closed) {
      const client = new ScriptedClient(it, machine)
      if (client.line === null) return
      publishers.set(machine.name, { client, connection: ++now })
      return void client.connect(`p${now}`, random.below(2) === 0 ? PERSISTENT_SESSION : {})
    }
    const { client, connection } = publisher
    for (let burst = oneOf(random, [1, 1, 1, 4]); burst > 0; burst--) {
      if (random.below(2) === 0) values[topic] = oneOf(random, [0, 0, 1, 1, SILENT])
      const room = random.below(4) === 0 ? random.below(ROOMS) : 0
      const message = { id: sent.length, topic, room, v: values[topic]!, connection, sentAt: ++now, ackedAt: NEVER }
      sent.push(message)
      const qos = connection % 2 === 0 ? 1 : 2
      void client.publish(`in/${topic}/${room}`, JSON.stringify(message), { qos }).then(({ code }) => {
        if (code < 0x80) message.ackedAt = ++now
      })
    }
  }
  const load = async (ms: number) => {
    for (let step = 0; step < ms / STEP_MS; step++) {
      const topic = random.below(TOPICS)
      for (let together = 1 + random.below(2); together > 0; together--) act(topic)
      await world.run(random.below(2 * STEP_MS))
    }
  }
  await load(500)
  const faults = new Faults(plan, it)
  await load(plan.durationMs)
  faults.calm()
  await it.untilReady(120_000)
  await load(1_000)
  await world.run(15_000)
  const reader = await connected(it, it.up[0]!, session)
  await world.resolve(reader.publish('out/end', 'end'))
  await world.runUntil(() => reader.got.includes('end'))
  const outputs = reader.got.filter((text) => text !== 'end').map((text) => sent[JSON.parse(text).id]!)
  let changedSkipped = 0
  for (let topic = 0; topic < TOPICS; topic++) {
    const isOwn = (message: Sent) => message.topic === topic
    changedSkipped += check(sent.filter(isOwn), outputs.filter(isOwn))
    for (let room = 0; room < ROOMS; room++) {
      const isOfRoom = (message: Sent) => isOwn(message) && message.room === room
      check(sent.filter(isOfRoom), outputs.filter(isOfRoom))
    }
  }
  await until(it, () => it.up.every((machine) => checkDisk(machine) === null))
  return { ...it.counts, changedSkipped, changedOutputs: outputs.length }
}

/** Checks one input or output topic, and returns the number of skipped outputs. */
function check(sent: readonly Sent[], outputs: readonly Sent[]): number {
  const lastOf = new Map<number, number>()
  for (const { id, connection } of outputs.filter(({ ackedAt }) => ackedAt !== NEVER)) {
    if (id <= (lastOf.get(connection) ?? -1)) throw new Violation(`M15: order: the output of message ${id} is late`)
    lastOf.set(connection, id)
  }
  const acked = sent.filter(({ ackedAt }) => ackedAt !== NEVER)
  const skipped = acked.filter((message) => message.v !== SILENT && !outputs.includes(message))
  for (const message of skipped) {
    const changes = acked.filter((other) => other.v !== message.v && precedes(other, message))
    const afterChanges = outputs.slice(outputs.findLastIndex((output) => changes.includes(output)) + 1)
    const standsIn = (output: Sent) =>
      output.v === message.v && !precedes(message, output) && !changes.some((change) => precedes(output, change))
    if (!afterChanges.some(standsIn)) throw new Violation(`M15: hidden: ${JSON.stringify(message)}`)
  }
  return skipped.length
}

function precedes(a: Sent, b: Sent): boolean {
  return a.ackedAt < b.sentAt || (a.connection === b.connection && a.id < b.id)
}
