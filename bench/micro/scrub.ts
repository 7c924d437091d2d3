/**
 * Measures the periodic scrub of three replicas on real disks. They share this process, so its CPU time is divided by three.
 *
 *     node bench/micro/scrub.ts [rocksdb|lmdb] [RECORD_BYTES] [STORE_MB]
 */
import { randomBytes } from 'node:crypto'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { silentLogger } from '../../src/base/logging.ts'
import type { MetricSink } from '../../src/base/metrics.ts'
import { systemClock, systemRandom } from '../../src/base/time/clock.ts'
import type { Batch } from '../../src/kv/engine/engine.ts'
import { LmdbEngine } from '../../src/kv/engine/lmdb/engine.ts'
import { RocksEngine } from '../../src/kv/engine/rocksdb/engine.ts'
import type { Coprocessor } from '../../src/kv/range/coprocessor.ts'
import { decodePackets, encodePackets } from '../../src/kv/remote/packet-codec.ts'
import { Store } from '../../src/kv/store/store.ts'

const NAMES = ['s1', 's2', 's3']
const KEY_BYTES = 32
const WARMUP_MS = 8_000
const MEASURE_MS = 20_000
const [kind = 'rocksdb', recordBytes = '200', megabytes = '60'] = process.argv.slice(2)

const readOnly: Coprocessor<null, null, null, null, null> = {
  service: 'retain',
  version: 1,
  encode: () => new Uint8Array(0),
  decode: () => [],
  mutate: () => ({ writes: [], responses: [], effects: [] }),
  query: () => null,
  due: () => [],
  nextDueMs: () => null,
}

function scrubbedBytes(store: Store): number {
  let bytes = 0
  const take = (name: string, _help: string, value: unknown) => {
    if (name === 'flockmq_scrub_bytes_total') bytes = value as number
  }
  store.collect({ counter: take, gauge: take, histogram: take } as MetricSink)
  return bytes
}

const root = mkdtempSync(join(tmpdir(), 'flockmq-bench-'))
const engines = await Promise.all(
  NAMES.map((name) => (kind === 'lmdb' ? LmdbEngine : RocksEngine).open({ path: join(root, name) })),
)
for (let megabyte = 0, count = 0; megabyte < Number(megabytes); megabyte++) {
  const data = randomBytes(1e6)
  const writes: Batch['writes'] = []
  for (let at = 0; at < data.length; at += Number(recordBytes)) {
    const key = Buffer.from(String(count++).padStart(KEY_BYTES, '0'))
    writes.push({
      family: 'retain',
      write: { type: 'put', key, value: data.subarray(at + KEY_BYTES, at + Number(recordBytes)) },
    })
  }
  await Promise.all(engines.map((engine) => engine.write({ writes, sync: true })))
}

const stores: Store[] = NAMES.map((storeId, i) => {
  const store = new Store({
    engine: engines[i]!,
    storeId,
    clock: systemClock,
    random: systemRandom,
    log: silentLogger,
    scrubIntervalMs: 1_000,
    send: (to, packets) => {
      const frame = Buffer.from(encodePackets(packets))
      setImmediate(() => stores[NAMES.indexOf(to)]!.receive(storeId, decodePackets(frame)))
    },
  })
  store.open(readOnly, { opened: () => {}, applied: () => {}, closed: () => {} }, { stores: NAMES })
  return store
})

await delay(WARMUP_MS)
const [bytesBefore, cpuBefore, startMs] = [scrubbedBytes(stores[0]!), process.cpuUsage(), performance.now()]
await delay(MEASURE_MS)
const { user, system } = process.cpuUsage(cpuBefore)
const cpuSeconds = (user + system) / 1e6 / NAMES.length
const seconds = (performance.now() - startMs) / 1_000
const gigabytes = (scrubbedBytes(stores[0]!) - bytesBefore) / 1e9
console.log(
  `${kind}, ${recordBytes} B: ${((100 * cpuSeconds) / seconds).toFixed(1)} % of a core,`,
  `${((gigabytes / seconds) * 86_400).toFixed(0)} GB a day, ${(cpuSeconds / gigabytes).toFixed(1)} CPU seconds per GB`,
)
await Promise.all(stores.map((store) => store.close()))
await Promise.all(engines.map((engine) => engine.close()))
rmSync(root, { recursive: true })
