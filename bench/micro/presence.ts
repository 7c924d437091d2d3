/**
 * Measures the scan behind the presence counts and sorted lists, on RocksDB: its time, CPU time, heap and event loop
 * delay. All clients are offline, which is the most expensive case.
 *
 *     node --expose-gc bench/micro/presence.ts [states]
 */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { monitorEventLoopDelay, performance } from 'node:perf_hooks'
import { silentLogger } from '../../src/base/logging.ts'
import { systemClock, systemRandom } from '../../src/base/time/clock.ts'
import type { TenantId } from '../../src/domain/ids.ts'
import { type Message, NO_BYTES, NO_EXPIRY } from '../../src/domain/message.ts'
import { encodePresence, presenceTopic } from '../../src/domain/presence.ts'
import { RocksEngine } from '../../src/kv/engine/rocksdb/engine.ts'
import { Store } from '../../src/kv/store/store.ts'
import type { Position } from '../../src/presence/offline-window.ts'
import { SharedScans } from '../../src/presence/shared-scans.ts'
import { createRetain } from '../../src/retain/index.ts'
import { ClusterOfOne } from '../../test/support/cluster-of-one.ts'

const SCOPE = { tenant: 'default' as TenantId, patterns: [], prefix: '' }
const NO_LIMITS = { topicsMax: Infinity, bytesMax: Infinity }
const IN_FLIGHT = 1_000
const PAGES = 100
const WEEK_MS = 7 * 86_400_000

function stateOf(i: number): Message {
  const clientId = `meter-${i}`
  const version = Date.now() * 1024
  const timeMs = Date.now() - systemRandom.below(WEEK_MS)
  return {
    topic: presenceTopic(clientId),
    payload: encodePresence({ clientId, online: false, version, timeMs, user: 'device', reason: 'keep-alive' }),
    qos: 1,
    retain: true,
    properties: NO_BYTES,
    expirySeconds: NO_EXPIRY,
    timestamp: version,
    publisher: clientId,
  }
}

function liveHeapMiB(): number {
  globalThis.gc?.()
  return process.memoryUsage().heapUsed / 2 ** 20
}

const count = Number(process.argv[2] ?? 200_000)
const path = mkdtempSync(join(tmpdir(), 'flockmq-bench-'))
const engine = await RocksEngine.open({ path })
const store = new Store({
  engine,
  clock: systemClock,
  random: systemRandom,
  storeId: 'bench',
  log: silentLogger,
})
const retain = createRetain({
  others: new ClusterOfOne('bench', systemClock),
  clock: systemClock,
  serve: (coprocessor, observer, options) => store.serve(coprocessor, observer, options),
})
let next = 0
const fill = async () => {
  while (next < count) await retain.set(SCOPE.tenant, stateOf(next++), NO_LIMITS)
}
await Promise.all(Array.from({ length: IN_FLIGHT }, fill))
// The store writes what it has deferred within a second.
await new Promise((resolve) => setTimeout(resolve, 3_000))

const scans = new SharedScans(retain, systemClock)
const heapBefore = liveHeapMiB()
const delay = monitorEventLoopDelay({ resolution: 1 })
const cpuBefore = process.cpuUsage()
const startedMs = performance.now()
delay.enable()
let counts = await scans.count(SCOPE)
while (counts.offline === null) counts = await scans.count(SCOPE)
delay.disable()
const scanMs = performance.now() - startedMs
const { user, system } = process.cpuUsage(cpuBefore)
if (counts.offline !== count) throw new Error(`Counted ${counts.offline} of ${count} states`)
console.log(`scan of ${count} states  ${scanMs.toFixed(0)} ms, ${((user + system) / 1_000).toFixed(0)} ms of CPU`)
console.log(
  `event loop delay  p99 ${(delay.percentile(99) / 1e6).toFixed(1)} ms, max ${(delay.max / 1e6).toFixed(1)} ms`,
)
console.log(`live heap of the result  ${(liveHeapMiB() - heapBefore).toFixed(1)} MiB`)

const pagingMs = performance.now()
let after: Position | null = null
for (let i = 0; i < PAGES; i++) {
  const { clients }: { clients: Position[] } = await scans.page({
    ...SCOPE,
    order: 'longest-offline',
    after,
    limit: 100,
  })
  after = clients.at(-1) ?? after
}
console.log(`sorted page of 100  ${((performance.now() - pagingMs) / PAGES).toFixed(2)} ms`)

scans.stop()
await store.close()
await engine.close()
rmSync(path, { recursive: true })
