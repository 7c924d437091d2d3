/**
 * Measures the inbox service on in-memory ranges: inserts, and delivery from insert to the feed's sink. It reports the
 * process's CPU time, so other load on the machine does not count.
 *
 *   node bench/micro/inbox.ts
 */

import { silentLogger } from '../../src/base/logging.ts'
import { systemClock, systemRandom } from '../../src/base/time/clock.ts'
import type { InboxId, TenantId } from '../../src/domain/ids.ts'
import { type Message, NO_BYTES, NO_EXPIRY } from '../../src/domain/message.ts'
import { createInbox, type Feed, type InsertTarget, type SessionHandle } from '../../src/inbox/index.ts'
import { MemoryEngine } from '../../src/kv/engine/memory/engine.ts'
import { Store } from '../../src/kv/store/store.ts'
import { ClusterOfOne, LEASE_PORTS } from '../../test/support/cluster-of-one.ts'
import { readParts, realScheduler } from '../../test/support/scheduler.ts'

const TENANT = 'bench' as TenantId
const SESSIONS = 10_000
const ROUNDS = 3

const defer = (callback: () => void) => void setImmediate(callback)
const common = { clock: systemClock, random: systemRandom, defer, log: silentLogger }
const store = new Store({ ...common, engine: new MemoryEngine(), storeId: 'n1' })
const inbox = createInbox({
  scheduler: realScheduler(),
  ...readParts(),
  ...common,
  node: 'n1',
  others: { peers: new ClusterOfOne('n1', systemClock).peers, led: () => store.led('inbox') },
  leases: LEASE_PORTS,
  isOpen: () => true,
  incarnations: { next: () => 1 },
  serve: (coprocessor, observer) => store.serve(coprocessor, observer),
})
const noop = { nodeGone: async () => {}, renewed: async () => {}, memberLost: async () => {} }
inbox.start({ ...noop, publishWill: async () => {}, sessionEnded: () => {}, dropped: () => {} })

let connections = 0
async function attach(name: string): Promise<SessionHandle> {
  const attached = await inbox.attach({
    tenant: TENANT,
    inbox: name as InboxId,
    connection: `n1/${++connections}`,
    node: 'n1',
    cleanStart: true,
    expirySeconds: 3_600,
    will: null,
    client: { user: '', address: '', protocol: 5 },
    limits: { messagesMax: 1_000_000, bytesMax: 10 ** 9, dropPolicy: 'oldest', filtersMax: 10 },
  })
  return attached.owner
}

function target({ inbox, incarnation }: SessionHandle): InsertTarget {
  return { inbox, incarnation, qos: 1, retain: false, subscriptionIds: [] }
}

function message(bytes: number): Message {
  return {
    topic: 'bench/pairs/0042/value',
    payload: Buffer.alloc(bytes),
    qos: 1,
    retain: false,
    properties: NO_BYTES,
    expirySeconds: NO_EXPIRY,
    timestamp: systemClock.now() * 1024,
    publisher: 'publisher-0042',
  }
}

/** Inserts `count` messages, with `inFlight` of them pending at a time. */
function insert(count: number, inFlight: number, targets: readonly InsertTarget[], bytes: number): Promise<void> {
  return new Promise((resolve, reject) => {
    let sent = 0
    let done = 0
    const next = () => {
      sent++
      inbox.insert(TENANT, { message: message(bytes), targets, dedup: null }, (error) => {
        if (error !== null) return reject(error)
        if (++done === count) resolve()
        else if (sent < count) next()
      })
    }
    for (let i = 0; i < inFlight; i++) next()
  })
}

async function measure(name: string, count: number, work: () => Promise<void>): Promise<void> {
  for (let round = 0; round < ROUNDS; round++) {
    const startMs = performance.now()
    const before = process.cpuUsage()
    await work()
    const { user, system } = process.cpuUsage(before)
    const perSecond = Math.round((count / (performance.now() - startMs)) * 1_000)
    console.log(`${name}: ${((user + system) / count).toFixed(2)} us CPU, ${perSecond.toLocaleString('en')}/s`)
  }
}

const offline = await attach('offline')
await inbox.detach({ owner: offline, expirySeconds: null, discardWill: true, sentUpTo: 0 })
await measure('insert, 1 to 1 offline, 64 bytes', 100_000, () => insert(100_000, 1_024, [target(offline)], 64))
await inbox.remove(offline)

const owners = await Promise.all(Array.from({ length: SESSIONS }, (_, i) => attach(`s${i}`)))
await Promise.all(owners.map((owner) => inbox.detach({ owner, expirySeconds: null, discardWill: true, sentUpTo: 0 })))
const all = owners.map(target)
await measure('insert, 1 to 10,000 offline, 1 KiB', SESSIONS * 10, () => insert(10, 1, all, 1_024))

const online = await attach('online')
let got = 0
let expected = 0
let reached: (() => void) | null = null
const feed: Feed = inbox.open(
  online,
  { credit: 1_000, bytesMax: 10 ** 7 },
  {
    entries(entries) {
      for (const { sequence } of entries) feed.acknowledge(sequence)
      got += entries.length
      if (got === expected) reached?.()
    },
    lost: (reason) => console.log(`The feed was lost: ${reason}`),
  },
)
for (const inFlight of [1_024, 64]) {
  await measure(`insert to sink and trim, ${inFlight} in flight`, 100_000, async () => {
    expected += 100_000
    const whole = new Promise<void>((resolve) => {
      reached = resolve
    })
    await insert(100_000, inFlight, [target(online)], 64)
    if (got < expected) await whole
  })
}
await inbox.close()
await store.close()
