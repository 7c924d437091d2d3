import { readdir, stat } from 'node:fs/promises'
import { collectDefaultMetrics, Gauge, Registry } from 'prom-client'

/** For these prom-client makes a list of all connections, and no message moves meanwhile. */
const LISTING = /^(nodejs_active_|process_open_fds$)/
const DESCRIPTORS = '/proc/self/fd'

/** `process_*` and `nodejs_*`: CPU, memory, garbage collection, open files. */
export function processMetrics(): Registry {
  const register = new Registry()
  collectDefaultMetrics({ register })
  for (const { name } of register.getMetricsAsArray()) if (LISTING.test(name)) register.removeSingleMetric(name)
  if (process.platform === 'linux') register.registerMetric(openFiles())
  return register
}

function openFiles(): Gauge {
  return new Gauge({
    name: 'process_open_fds',
    help: 'Number of open file descriptors.',
    registers: [],
    async collect() {
      try {
        // Since Linux 6.2 the size of the folder is their number; reading it takes one more.
        this.set((await stat(DESCRIPTORS)).size || (await readdir(DESCRIPTORS)).length - 1)
      } catch {
        // None is left to read it with: the last figure stands.
      }
    },
  })
}
