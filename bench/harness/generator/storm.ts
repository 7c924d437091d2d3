/**
 * The process that generates connections for the `isolation` benchmark. It replies once to its order, and once to
 * `end`.
 */

import { Link, setOnLost } from '../../../src/loadgen/link.ts'
import type { Target } from '../../../src/loadgen/spec.ts'

export interface StormOrder {
  target: Target
  username: string
  clients: number
  /**
   * If true, each client connects once and stays, and the reply is sent when all have. If false, they reconnect
   * continuously.
   */
  stay: boolean
}

/** The totals since the order was received. */
export interface StormResult {
  accepted: number
  refused: number
  seconds: number
}

/** Concurrent connection attempts when the clients stay connected. */
const concurrency = 64
let running = true
let accepted = 0
let refused = 0

process.once('disconnect', () => process.exit(1))
process.once('message', async (order: StormOrder) => {
  setOnLost(() => {})
  const beganMs = performance.now()
  const report = () =>
    process.send!({ accepted, refused, seconds: (performance.now() - beganMs) / 1_000 } satisfies StormResult)
  const storms = Array.from({ length: order.stay ? 0 : order.clients }, (_, i) => reconnectLoop(order, i))
  if (order.stay) await Promise.all(Array.from({ length: concurrency }, (_, i) => connectAndStay(order, i)))
  process.once('message', async () => {
    running = false
    await Promise.all(storms)
    report()
  })
  report()
})

async function reconnectLoop(order: StormOrder, i: number): Promise<void> {
  while (running) await (await open(order, i)).close()
}

async function connectAndStay(order: StormOrder, first: number): Promise<void> {
  for (let i = first; i < order.clients; i += concurrency) await open(order, i)
}

async function open({ target: { host, port, tls = false }, username }: StormOrder, i: number): Promise<Link> {
  // Vary the source address, because each has only 28,000 ports and a closed port stays in TIME_WAIT for a minute.
  const localAddress = `127.0.1.${1 + (i % 200)}`
  const link = new Link({ host, port, localAddress, version: 4, clientId: `storm${i}`, username, tls })
  try {
    await link.open()
    accepted++
  } catch {
    refused++
  }
  return link
}
