/** Measures the live heap of nodes. Resident memory also depends on when V8 last collected garbage. */
import { setTimeout as delay } from 'node:timers/promises'
import type { LocalCluster } from './local-cluster.ts'

/** The Node.js options with which a node collects its garbage on SIGUSR2. Its workers do not inherit them. */
export const COLLECT_ON_SIGNAL: readonly string[] = [
  '--expose-gc',
  '--import=data:text/javascript,process.on("SIGUSR2",()=>{gc();gc()})',
]

/** Returns the bytes of the heap and the buffers of the nodes' main threads after a full collection, in total. */
export async function liveBytes(cluster: LocalCluster, nodes = cluster.running): Promise<number> {
  for (const { child } of nodes) child.process.kill('SIGUSR2')
  // Once a node has the signal, it responds to the scrape only after the collection.
  await delay(200)
  const heap = await cluster.metric('nodejs_heap_size_used_bytes', '', nodes)
  return heap + (await cluster.metric('nodejs_external_memory_bytes', '', nodes))
}
