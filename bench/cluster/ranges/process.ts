/**
 * One process of a fleet: a store on RocksDB with real RPC links or, without a directory, a client of the stores. Its
 * parent controls it; see `fleet.ts`.
 *
 *     process.js name incarnation [directory]
 */

import { BrokerError } from '../../../src/base/errors.ts'
import { silentLogger } from '../../../src/base/logging.ts'
import { systemClock, systemRandom } from '../../../src/base/time/clock.ts'
import type { NodeId } from '../../../src/domain/ids.ts'
import { RoutedClient } from '../../../src/kv/client/routed-client.ts'
import type { RangeTransport } from '../../../src/kv/client/transport.ts'
import { RocksEngine } from '../../../src/kv/engine/rocksdb/engine.ts'
import type { RangeDescriptor } from '../../../src/kv/range/coprocessor.ts'
import { RangeCalls } from '../../../src/kv/remote/range-calls.ts'
import { StoreLinks } from '../../../src/kv/remote/store-links.ts'
import type { ReplicaChange } from '../../../src/kv/store/lifecycle/replica-change.ts'
import { Store } from '../../../src/kv/store/store.ts'
import { RESPONSE_CODEC } from '../../../src/kv/store/transport/response-codec.ts'
import { startRpc } from '../../../src/rpc/node.ts'
import { serveCalls } from './calls.ts'
import { type Client, Load, type LoadOptions } from './load.ts'
import { type CountPage, type CountQuery, type Put, records } from './records.ts'

type Transport = RangeTransport<Put, number, CountQuery, CountPage>

const NO_RESPONSES: never[] = []

/** The local transport of a process without ranges. It fails every request, so the client tries another store. */
const NOWHERE: Transport = {
  propose: (_store, _batch, answer) => answer(notHere(), NO_RESPONSES),
  query: (_store, _request, answer) => answer(notHere(), null),
  knownRanges: () => NO_RESPONSES,
  schedule: (flush) => void setImmediate(flush),
}

function notHere(): BrokerError {
  return new BrokerError('RANGE_NOT_FOUND', 'This process holds no range')
}

const [name, incarnation, directory] = process.argv.slice(2) as [string, string, string | undefined]
const common = { clock: systemClock, random: systemRandom, log: silentLogger }
const rpc = await startRpc({
  cluster: 'bench',
  node: name as NodeId,
  incarnation: Number(incarnation),
  host: '127.0.0.1',
  port: 0,
  secrets: ['bench'],
  tls: null,
  isLocal: () => true,
  ...common,
})
const engine = directory === undefined ? null : await RocksEngine.open({ path: directory })
const links = new StoreLinks(rpc.peers, common)
const fatal = () => process.exit(70)
/** Number of messages sent to other stores. */
let messages = 0
const send: typeof links.send = (to, packets) => {
  messages += packets.length
  links.send(to, packets)
}
const store = engine === null ? null : new Store({ engine, storeId: name, send, fatal, ...common })
if (store !== null) links.attach(store)

let knownRanges: readonly RangeDescriptor[] = []
let client: Client | null = null
let load: Load | null = null

const handlers = {
  address: () => `127.0.0.1:${rpc.port}`,

  /** Sets the current addresses of the other processes. */
  peers: (addresses: Record<string, string>) => {
    for (const [node, address] of Object.entries(addresses)) {
      if (node !== name) rpc.peers.join({ node: node as NodeId, address })
    }
  },

  /** Opens the stored ranges, or creates them with the given split keys. */
  open: ({ cuts, stores }: { cuts: readonly (readonly number[])[]; stores: readonly string[] }) => {
    const splits = cuts.map((cut) => Uint8Array.from(cut))
    const observer = { opened() {}, applied() {}, closed() {} }
    const local = store === null ? NOWHERE : store.open(records, observer, { splits, stores })
    const codec = { encode: records.encode, decode: records.decode, values: RESPONSE_CODEC }
    const transport = new RangeCalls(rpc.peers, setImmediate).join('inbox', local, codec, () => knownRanges)
    client = new RoutedClient({
      service: 'inbox',
      transport,
      incarnation: `${name}-${incarnation}`,
      ...common,
      commandBytes: ({ key, value }) => key.length + value.length,
    })
    load = new Load(client)
  },

  /** Supplies the range descriptors, which gossip would do in a real node. */
  updateRanges: (descriptors: readonly RangeDescriptor[]) => {
    knownRanges = descriptors
  },

  ranges: () => store?.ranges() ?? [],
  change: ({ range, changes }: { range: string; changes: readonly ReplicaChange[] }) => store!.change(range, changes),
  transfer: ({ range, to }: { range: string; to: string }) => store!.transfer(range, to),

  /** Returns the totals since the start: CPU microseconds of all threads, disk syncs and batches, and messages sent. */
  metrics: () => {
    const { user, system } = process.cpuUsage()
    const { syncs = 0, batches = 0 } = engine?.stats() ?? {}
    return { cpuMicros: user + system, syncs, batches, messages }
  },

  begin: (options: LoadOptions) => load!.begin(options),
  mark: () => load!.mark(),
  recovered: () => load!.recovered(),
  measure: ({ ms }: { ms: number }) => load!.measure(ms),
  measuring: () => load!.measuring(),
  measured: () => load!.measured(),
  filled: () => load!.filled(),
  end: () => load!.end(),
  audit: () => load!.audit(),

  /** Shuts down cleanly. */
  stop: async () => {
    await client?.close()
    await store?.close()
    await engine?.close()
    rpc.close()
    setTimeout(() => process.exit(0), 20)
  },
}

export type ProcessHandlers = typeof handlers

serveCalls(handlers)
