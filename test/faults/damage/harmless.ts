/** The sweep of harmless events (`npm run damage -- --harmless`). */
import { Violation } from '../../simulation/stores/violation.ts'
import { forgetKilledNodes } from '../../support/node-process.ts'
import { Cluster, rangesOf, requireReplicated } from './cluster.ts'
import { EVENTS, type EventName, type Scope } from './harmless-events.ts'
import type { EngineName } from './plan.ts'
import { retry } from './retry.ts'

export interface HarmlessPlan {
  engine: EngineName
  event: EventName
  /** Whether the event happens to one storage node, or to all at once. */
  scope: Scope
  workers: number
}

export function describeHarmless({ engine, event, scope, workers }: HarmlessPlan): string {
  return `${engine}, ${event} on ${scope}${workers > 1 ? `, ${workers} workers` : ''}`
}

/** Starts a cluster with the default scrub. Its nodes have no supervisor, so that an event sees each exit. */
export async function startCluster({ engine, workers }: Pick<HarmlessPlan, 'engine' | 'workers'>): Promise<Cluster> {
  const cluster = new Cluster(engine)
  for (const { options } of cluster.nodes) Object.assign(options, { workers, restartsMax: 0, set: [] })
  await cluster.start()
  return cluster
}

/** Lets the event happen, and throws a {@link Violation} unless everything is served again and no store was set aside. */
export async function runHarmless(
  cluster: Cluster,
  { event, scope }: Pick<HarmlessPlan, 'event' | 'scope'>,
): Promise<void> {
  const storage = cluster.nodes.slice(0, 3)
  const victims = scope === 'all' ? storage : storage.slice(2)
  const replicated = () =>
    retry('every range has three voters', async () => requireReplicated(await rangesOf(storage[0]!)))
  await replicated()
  const lengths = storage.map(({ allOutput }) => allOutput.length)
  await EVENTS[event].happen(victims, cluster)
  await cluster.ready()
  await replicated()
  const { workload, nodes } = cluster
  for (const node of nodes) await workload.publishNew(node, 1)
  for (const node of nodes) await workload.checkReads(node)
  await workload.checkDeliveries(nodes.at(-1)!)
  for (const [i, node] of storage.entries()) {
    if (scope === 'one' && EVENTS[event].rebuildsOne && victims.includes(node)) continue
    const line = /(Damage found|Damaged store set aside|Replica dropped).*/.exec(node.allOutput.slice(lengths[i]))
    if (line !== null) throw new Violation(`${node.name} took the event for damage: ${line[0]}`)
  }
}

/** Runs one plan on a cluster of its own. Returns the failure, or null. */
export async function tryHarmless(plan: HarmlessPlan): Promise<string | null> {
  const cluster = await startCluster(plan)
  try {
    await runHarmless(cluster, plan)
    await cluster.end()
    return null
  } catch (error) {
    await cluster.endAndKeep()
    return `${error} (logs and data: ${cluster.directory})`
  } finally {
    forgetKilledNodes()
  }
}
