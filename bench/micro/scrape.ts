/**
 * Measures one scrape of a node with a thousand busy tenants: the total time, the longest event loop stall, and the
 * response size.
 *
 *     node bench/micro/scrape.ts [tenants]
 */

import { silentLogger } from '../../src/base/logging.ts'
import type { TenantId } from '../../src/domain/ids.ts'
import { DEFAULT_TENANT } from '../../src/domain/ids.ts'
import { TenantTraffic } from '../../src/mqtt/index.ts'
import { MetricReader } from '../../src/telemetry/metric-reader.ts'
import { Exposition } from '../../src/telemetry/prometheus.ts'
import { realScheduler } from '../../test/support/scheduler.ts'

const TENANTS = Number(process.argv[2] ?? 1_000)

function busyTenants(): TenantTraffic {
  const tenants = new TenantTraffic()
  for (let i = 0; i < TENANTS; i++) {
    const traffic = tenants.of(`tenant-${i}` as TenantId)
    for (const qos of [0, 1, 2]) {
      traffic.receive(DEFAULT_TENANT, qos, 1_000 + i, 100_000 + i)
      traffic.send(DEFAULT_TENANT, qos, 2_000 + i, 200_000 + i)
    }
    traffic.connects = traffic.disconnects = traffic.bytesRead = traffic.bytesWritten = 100_000 + i
    traffic.sentStored = traffic.sentStoredBytes = traffic.queued = traffic.queuedBytes = traffic.resent = 1 + i
    traffic.retained = traffic.retainedBytes = traffic.retainReads = traffic.retainMatched = 1 + i
    traffic.retainMatchedBytes = 1 + i
    traffic.unsubscribes[0] = traffic.unsubscribes[1] = 1 + i
    traffic.subscribed('transient', 1)
    traffic.subscribed('persistent', 1)
    traffic.publishLatency.observe(0.001)
    traffic.acknowledgements.observe(0.001)
  }
  return tenants
}

/** Returns the longest event loop turn while `work` is pending. */
async function longestTurn(work: Promise<unknown>): Promise<number> {
  let pending = true
  void work.finally(() => {
    pending = false
  })
  let longest = 0
  for (let last = performance.now(); pending;) {
    await new Promise((resolve) => setImmediate(resolve))
    const now = performance.now()
    longest = Math.max(longest, now - last)
    last = now
  }
  return longest
}

const exposition = new Exposition(new MetricReader([busyTenants()], silentLogger, realScheduler()))
for (let run = 0; run < 8; run++) {
  const begun = performance.now()
  const scrape = exposition.render()
  const stallMs = await longestTurn(scrape)
  const text = await scrape
  const [ms, stall] = [performance.now() - begun, stallMs].map((value) => value.toFixed(1))
  console.log(
    `${TENANTS} tenants: ${ms} ms, longest turn ${stall} ms, ${text.length} bytes, ${text.toString().split('\n').length} lines`,
  )
}
