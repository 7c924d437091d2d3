import { SimOverlay, type SimOverlayOptions } from './sim-overlay.ts'

/** Returns a converged, idle cluster in which each node has joined an agent and set some keys. */
export function quietOverlay(options: SimOverlayOptions): SimOverlay {
  const overlay = new SimOverlay({ ...options, start: true })
  for (const host of overlay.hosts) {
    host.join('mqtt', `address=10.0.0.${host.host.index}:7947 version=0.1.0`)
    for (let i = 0; i < 4; i++) host.set(`range/${i}`, `${i}`.padEnd(60, '.'))
  }
  if (overlay.cluster.until(() => overlay.settled, 60_000) === null) throw new Error(overlay.problem ?? 'not settled')
  overlay.cluster.run(5_000)
  return overlay
}

export interface Cost {
  hosts: number
  /** Payloads per second that an idle node sends. `idleBytes` is their size. */
  idlePayloads: number
  idleBytes: number
  /** Bytes that each node sends for one 60-byte change, and the median and maximum time for it to spread. */
  changeBytes: number
  changeMs: [number, number]
  /** The same measurements for a hint. */
  hintBytes: number
  hintMs: [number, number]
  /** Time from a new node seeing all members until it has all entries, and the bytes sent for that. */
  joinMs: number | null
  joinBytes: number
}

export function measureCost(seed: number, hosts: number, lossPercent: number, changes = 20): Cost {
  const overlay = quietOverlay({ seed, hosts, idLength: 36, network: { lossPercent } })
  const { cluster } = overlay
  const sent = () => overlay.sum((host) => host.counter('payload_sent_bytes'))
  const payloads = () => overlay.sum((host) => host.counter('payloads_sent'))
  const idleMs = 1_000 * changes
  const [payloadsBefore, bytesBefore] = [payloads(), sent()]
  cluster.run(idleMs)
  const idleBytes = (sent() - bytesBefore) / hosts / (idleMs / 1_000)
  const idlePayloads = (payloads() - payloadsBefore) / hosts / (idleMs / 1_000)
  const spread = (change: (value: string) => void, known: (value: string) => boolean): [number, [number, number]] => {
    const times: number[] = []
    const [atMs, before] = [cluster.now, sent()]
    for (let i = 0; i < changes; i++) {
      const value = `${i}`.padEnd(60, '.')
      change(value)
      times.push(cluster.until(() => known(value), 60_000, 5) ?? Number.POSITIVE_INFINITY)
      cluster.run(4_000)
    }
    times.sort((a, b) => a - b)
    const cost = (sent() - before) / hosts - (idleBytes * (cluster.now - atMs)) / 1_000
    return [Math.round(cost / changes), [times[changes >> 1]!, times.at(-1)!]]
  }
  const any = () => overlay.hosts[cluster.world.random.below(hosts)]!
  const [changeBytes, changeMs] = spread(
    (value) => any().set('change', value),
    (value) =>
      overlay.hosts.every((host) =>
        host.driver.keys.entries('change').some((key) => Buffer.from(key.value).toString() === value),
      ),
  )
  const [hintBytes, hintMs] = spread(
    (value) => any().setHint('change', value),
    (value) => overlay.allHint('change', value),
  )
  const fresh = overlay.hosts[hosts - 1]!
  fresh.crash()
  cluster.run(30_000)
  fresh.start()
  cluster.until(() => cluster.whole, 30_000, 5)
  const before = sent()
  fresh.join('mqtt', 'new')
  const joinMs = cluster.until(() => overlay.settled, 30_000, 5)
  const rounded = (value: number) => Math.round(value * 10) / 10
  return {
    hosts,
    idlePayloads: rounded(idlePayloads),
    idleBytes: rounded(idleBytes),
    changeBytes,
    changeMs,
    hintBytes,
    hintMs,
    joinMs,
    joinBytes: sent() - before,
  }
}
