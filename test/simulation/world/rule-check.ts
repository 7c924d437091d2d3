import { type Message, NO_BYTES, NO_EXPIRY } from '../../../src/domain/message.ts'
import { expectedOf } from '../../faults/chaos/rules/model.ts'
import { type Call, RuleWorkload } from '../../faults/chaos/rules/workload.ts'
import { TENANT } from '../../faults/chaos/streams/workload.ts'
import { checkDisk } from './disks.ts'
import { Faults } from './faults.ts'
import { Violation } from './history.ts'
import { oneOf, type Plan, planOf } from './plan.ts'
import type { Counts } from './run.ts'
import { saveRules } from './save-rules.ts'
import { settledCluster } from './settled-cluster.ts'
import { clusterOf, type StreamRunOptions } from './stream-check.ts'
import type { BrokerWorld } from './world.ts'

/** Every run has these, unless its seed draws another rate for them. */
const FAULTS: Plan['meanMs'] = { crash: 5_000, 'power loss': 6_000, 'symmetric partition': 9_000, transfer: 700 }
const PUBLISH_EVERY_MS = 30
/** The load starts this long before the faults, so that the first of them meets messages of every origin in flight. */
const LEAD_MS = 1_200
const SETTLE_MS_MAX = 120_000
const POLL_MS = 2_000
const SHOWN_MAX = 20
/** A will whose leader died before recording it is published again after 30 s. */
const REPEAT_MS = 32_000

export interface RuleRunOptions extends StreamRunOptions {
  /** How long to watch for a repeat after everything has arrived. */
  repeatMs?: number
  /** Whether all nodes lose power just as a call is acknowledged. By default they do in every second seed. */
  cutsPower?: boolean
}

/** Runs one seed of the rule workload under faults, and checks guarantee M15. Throws if it is violated. */
export async function runRules(seed: number, options: RuleRunOptions = {}): Promise<Counts> {
  const { settleMsMax = SETTLE_MS_MAX, repeatMs = REPEAT_MS, cutsPower = seed % 2 === 0, tell, ...given } = options
  const drawn = planOf(seed, given)
  const plan = { ...drawn, meanMs: given.meanMs ?? { ...FAULTS, ...drawn.meanMs } }
  const it = await settledCluster(seed, plan.nodes)
  const { world } = it
  if (tell !== undefined) it.onLogLine = tell
  let onlyOutputs = 0
  const counted =
    (call: Call): Call =>
    async (message) => {
      await call(message)
      if (expectedOf(JSON.parse(message.payload).id, message.topic)[0]?.topic.startsWith('rules/out/')) onlyOutputs++
    }
  const workload = new RuleWorkload({
    ...clusterOf(it, () => false),
    save: (rules) => saveRules(it, rules, TENANT),
    calls: { api: counted(callAs(it, 'api')), connector: counted(callAs(it, 'connector')) },
    mayOvertake: ({ late, later }) => late.ways!.some((from) => later.ways!.some((to) => to.node !== from.node)),
  })
  await world.resolve(workload.start())
  await world.runUntil(() => workload.waiting === null)
  workload.begin(PUBLISH_EVERY_MS)
  await world.run(LEAD_MS)
  if (cutsPower) {
    // A rule dropped this call's message, so its acknowledgement had nothing to wait for but the outputs.
    const before = onlyOutputs
    await world.runUntil(() => onlyOutputs > before)
    for (const machine of it.machines) it.crash(machine, { powerLoss: true })
    for (const machine of it.machines) it.start(machine)
  }
  const faults = new Faults(plan, it)
  await world.run(plan.durationMs)
  faults.calm()
  workload.calm()
  const problem = async () => {
    if (!it.up.every(({ node }) => node!.ready)) return 'a node is not ready'
    if (workload.waiting !== null) return workload.waiting
    const violations = await world.resolve(workload.verify().catch((error: unknown) => [`lost: ${error}`]))
    // Only a missing message can still arrive.
    const final = violations.find((violation) => !violation.startsWith('lost'))
    if (final !== undefined) throw new Violation(`M15: ${final}`)
    if (violations.length > 0) return violations.slice(0, SHOWN_MAX).join('\n')
    return it.up.map(checkDisk).find((what) => what !== null) ?? null
  }
  for (const waitMs of [POLL_MS, repeatMs]) {
    await world.run(waitMs)
    const endMs = world.elapsedMs + settleMsMax
    for (let what = await problem(); what !== null; what = await problem()) {
      if (world.elapsedMs > endMs) throw new Violation(`M15: ${what}`)
      await world.run(POLL_MS)
    }
  }
  return { ...it.counts, ...workload.counts }
}

/** Publishes at the router of a random node, as the API and an inbound connector do. */
function callAs(it: BrokerWorld, origin: 'api' | 'connector'): Call {
  return async ({ topic, payload, qos }) => {
    const { node, process } = oneOf(it.world.random, it.machines)
    if (node === null || process.paused) throw new Error('The node does not respond')
    const timestamp = node.clock.hlc.next(node.clock.now())
    const plain = { retain: false, properties: NO_BYTES, expirySeconds: NO_EXPIRY, publisher: origin }
    const message: Message = { ...plain, topic, qos, timestamp, payload: Buffer.from(payload) }
    await node.dataPlane.parts.router.publish(origin, TENANT, message)
  }
}
