/** The parts of `million`, in the order in which they run. Each fails unless the broker has done all of its work. */
import { setTimeout as delay } from 'node:timers/promises'
import { formatNumber } from '../../harness/report.ts'
import { untilRoutes } from '../fleet/check-sessions.ts'
import { BackEnd, Bystander, broadcast } from './clients.ts'
import type { Site } from './site.ts'

export interface PartOptions {
  /** The number of broadcasts, which are sent without waiting, and their QoS. */
  messages: number
  qos: 0 | 1
  /** The duration of `keep-alives`. */
  seconds: number
  drainRate: number
}

const TENANT = '/tenants/default'
/** The metrics are read less often than the devices' counts, because a scrape has a cost. */
const SCRAPE_MS = 500
/** More than the default expiry of a session. */
const EXPIRY_MS = 8 * 86_400_000
const COLLECTIONS = 3
/** The time after a change of settings in which the node applies it to its connections. */
const APPLY_MS = 2_000

export const PARTS = {
  arrival: async () => {},
  'keep-alives': keepAlives,
  broadcast: broadcastAndReplies,
  gc: collectGarbage,
  reload,
  wills,
  suspension,
  restart,
  drain,
  expiry,
} satisfies Record<string, (site: Site, options: PartOptions) => Promise<void>>

export type PartName = keyof typeof PARTS

/** Connects the devices that are offline. A part that needs them begins with this. */
export async function connectAll(site: Site, name: string): Promise<void> {
  const { devices } = site.options
  const offline = devices - (await site.count('online'))
  if (offline === 0) return
  await site.measure(name, offline, async () => {
    await Promise.all(site.cluster.nodes.map((node) => site.call(node, 'arrive', site.fleetOf(node))))
    await site.until('devices online', devices, () => site.count('online'))
  })
}

async function keepAlives(site: Site, { seconds }: PartOptions): Promise<void> {
  const { devices, keepAlive } = site.options
  const pings = Math.ceil((devices * seconds) / keepAlive)
  await site.measure('keep-alives', pings, async () => {
    const before = await site.count('pongs')
    await site.until('pings answered', pings, async () => Math.min(pings, (await site.count('pongs')) - before))
  })
}

async function broadcastAndReplies(site: Site, { messages, qos }: PartOptions): Promise<void> {
  const { sessions, devices } = site.options
  const { nodes } = site.cluster
  const expected = devices * messages
  const backEnd = new BackEnd(nodes.at(-1)!.target)
  await backEnd.start()
  const neighbour = await Bystander.start(nodes.at(-1)!.target, 'default')
  try {
    await site.measure('broadcast', sessions + devices, async () => {
      const beganMs = performance.now()
      await broadcast(nodes[0]!.target, messages, qos)
      const seconds = formatNumber((performance.now() - beganMs) / 1000)
      site.notes.push(`The broadcast ${qos === 0 ? 'ended' : 'was acknowledged'} after ${seconds} s.`)
      await site.until('broadcasts received', expected, () => site.count('received'))
    })
    if (devices > 0)
      await site.measure('remaining replies', expected - backEnd.seen.size, async () => {
        await site.until('replies acknowledged', expected, () => site.count('repliesAcknowledged'))
        await site.until('replies received', expected, () => backEnd.seen.size)
      })
  } finally {
    const { longestMs, refusals, disconnects } = await neighbour.stop()
    site.notes.push(
      `A bystander in the fleet's own tenant waited up to ${formatNumber(longestMs)} ms, with ${refusals} refusals and ${disconnects} disconnects.`,
    )
    if (devices > 0) site.notes.push(`The back end received ${backEnd.seen.size} of ${expected} replies.`)
    await backEnd.stop()
  }
  await checkQueues(site, messages * qos)
}

/** If the total is right and no queue is too long, every offline session has each message once. */
async function checkQueues(site: Site, each: number): Promise<void> {
  const { sessions, devices } = site.options
  const queued = () => site.cluster.metric('flockmq_inbox_queued_messages')
  await site.until('queued messages', sessions * each, queued, SCRAPE_MS)
  const longest = async () => {
    type Queues = { queues: { messages: number }[]; indexing: boolean }
    const { queues, indexing } = await site.api<Queues>('GET', `${TENANT}/queues?sort=messages&limit=1`)
    return indexing ? Number.NaN : (queues[0]?.messages ?? 0)
  }
  await site.until('messages in the longest queue', sessions > 0 ? each : 0, longest, SCRAPE_MS)
  const misdelivered = await site.count('misdelivered')
  if (misdelivered > 0) throw new Error(`Devices received ${misdelivered} broadcasts twice or out of order`)
  site.notes.push(`Each of ${each > 0 ? sessions : 0} stored sessions and ${devices} devices has every broadcast once.`)
}

async function collectGarbage(site: Site): Promise<void> {
  const { sessions, devices } = site.options
  let liveBytes = 0
  await site.measure('gc', sessions + devices, async () => {
    for (const node of site.cluster.nodes) {
      let bytes = 0
      for (let i = 0; i < COLLECTIONS; i++) bytes = await site.call(node, 'collect')
      liveBytes = Math.max(liveBytes, bytes)
    }
  })
  const [live, resident] = [liveBytes / 2 ** 20, Math.max(...site.cluster.rssMib())].map(formatNumber)
  site.notes.push(`The largest node has ${live} MiB of live heap, and ${resident} MiB of resident memory.`)
}

/** Reloads the configuration, and changes a setting of the fleet's tenant that applies to open connections. */
async function reload(site: Site): Promise<void> {
  await site.measure('reload', site.options.devices, async () => {
    await site.api('POST', '/config/reload')
    await site.api('PUT', `${TENANT}/settings`, { settings: { publishesPerSecondMax: 1_000 } })
    await delay(APPLY_MS)
  })
}

async function wills(site: Site): Promise<void> {
  const { devices } = site.options
  const { nodes } = site.cluster
  const backEnd = new BackEnd(nodes.at(-1)!.target)
  await backEnd.start()
  await site
    .measure('wills', devices, async () => {
      await Promise.all(nodes.map((node) => site.call(node, 'vanish')))
      await site.until('wills received', devices, () => backEnd.seen.size)
      await untilDetached(site)
    })
    .finally(() => backEnd.stop())
}

async function suspension(site: Site): Promise<void> {
  await site.measure('suspension', site.options.devices, async () => {
    await site.api('POST', `${TENANT}/suspend`, {})
    await site.until('devices connected', 0, () => site.count('connected'))
    await untilDetached(site)
  })
  await site.api('POST', `${TENANT}/resume`)
}

async function drain(site: Site, { drainRate }: PartOptions): Promise<void> {
  const { cluster, options } = site
  // A node is drained only if another could take its clients.
  await cluster.grow(2)
  await untilRoutes(cluster, 2 * options.sessions, options.limit)
  const [node, other] = cluster.nodes
  const { count } = site.fleetOf(node!)
  const path = `/drain/${node!.name}`
  const step = async () => {
    await site.api('POST', path, { perSecond: drainRate })
    const left = async () => (await site.api<{ connections: number }>('GET', path)).connections
    await site.until('connections left', 0, left, SCRAPE_MS)
  }
  await site.measure('drain', count, step, other)
  await site.api('DELETE', path)
}

async function restart(site: Site): Promise<void> {
  const { cluster } = site
  const [node, other = null] = cluster.nodes
  const step = async () => {
    const beganMs = performance.now()
    const { stallMs } = await site.stopNode(node!)
    const seconds = formatNumber((performance.now() - beganMs) / 1000)
    site.notes.push(`The node stopped in ${seconds} s, with a longest stall of ${formatNumber(stallMs)} ms.`)
    cluster.relaunch(node!)
    await cluster.untilReady()
  }
  await site.measure('restart', site.fleetOf(node!).count, step, other)
  await connectAll(site, 'return after restart')
}

/** The devices leave, and cluster time then passes the expiry of all sessions. The bystander's stays connected. */
async function expiry(site: Site): Promise<void> {
  const { cluster } = site
  await Promise.all(cluster.nodes.map((node) => site.call(node, 'vanish')))
  await untilDetached(site)
  await site.measure('expiry', site.options.sessions + site.options.devices, async () => {
    await site.call(cluster.nodes[0]!, 'skipTime', EXPIRY_MS)
    await site.until('sessions left', 1, () => cluster.metric('flockmq_inbox_sessions'), SCRAPE_MS)
    await site.until('routes left', cluster.nodes.length, () => cluster.metric('flockmq_dist_routes'), SCRAPE_MS)
  })
}

/** Waits until no session is attached but the bystander's and the back end's. */
async function untilDetached(site: Site): Promise<void> {
  const attached = async () => Math.max(0, (await site.cluster.metric('flockmq_inbox_attached')) - 2)
  await site.until('sessions attached', 0, attached, SCRAPE_MS)
}
