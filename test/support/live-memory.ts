/** Measures what a real node holds, to compare it with what the node has charged for. */
import type { NodeProcess } from './node-process.ts'
import { until } from './wait.ts'

/** The flag is set at run time, because a node that is started with `--expose-gc` collects its buffers early. */
const PROBE = `
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
process.on('SIGUSR2', () => {
  setFlagsFromString('--expose-gc')
  const collect = runInNewContext('gc')
  setFlagsFromString('--no-expose-gc')
  collect()
  collect()
  const { heapUsed, external } = process.memoryUsage()
  console.log('live-bytes', heapUsed + external)
})`

/** The part of NODE_OPTIONS that {@link liveBytes} needs. */
export const MEMORY_PROBE = `--import=data:text/javascript,${encodeURIComponent(PROBE)}`

/** Returns the bytes of the heap and the buffers of the node's main thread, after a full collection. */
export async function liveBytes(node: NodeProcess): Promise<number> {
  const from = node.output.length
  node.signal('SIGUSR2')
  const [, bytes] = await until(
    `${node.name} has collected its garbage`,
    async () => /^live-bytes (\d+)\n/m.exec(node.output.slice(from)) ?? (await node.assertAlive()) ?? null,
  )
  return Number(bytes)
}
