import { readdir, stat } from 'node:fs/promises'
import type { Gauge, Registry } from 'prom-client'
import { promClient } from '../base/io/libraries.ts'

/** Default metrics to remove: prom-client computes them by listing every connection, which blocks the event loop. */
const LISTING = /^(nodejs_active_|process_open_fds$)/
const DESCRIPTORS = '/proc/self/fd'

let shared: Registry | null = null

/**
 * Returns a registry with `process_*` and `nodejs_*`: CPU, memory, garbage collection and open files. All nodes in a
 * process share it, because prom-client cannot stop the observers that it starts.
 */
export function processMetrics(): Registry {
  shared ??= createRegistry()
  return shared
}

function createRegistry(): Registry {
  const register = new (promClient().Registry)()
  promClient().collectDefaultMetrics({ register })
  for (const { name } of register.getMetricsAsArray()) if (LISTING.test(name)) register.removeSingleMetric(name)
  if (process.platform === 'linux') register.registerMetric(openFiles())
  return register
}

function openFiles(): Gauge {
  return new (promClient().Gauge)({
    name: 'process_open_fds',
    help: 'Number of open file descriptors.',
    registers: [],
    async collect() {
      try {
        // Since Linux 6.2, the size of /proc/self/fd is the number of open file descriptors. On older kernels the
        // directory must be listed, which itself opens one.
        this.set((await stat(DESCRIPTORS)).size || (await readdir(DESCRIPTORS)).length - 1)
      } catch {
        // Counting the open files needs a free file descriptor, and the process has none left. Keep the metric's
        // previous value.
      }
    },
  })
}
