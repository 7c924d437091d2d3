/** The process of `isolation` for clients of one tenant that only connect. It answers its order, and then the `end`. */
import type { Target } from '../spec.ts'
import { Link, setOnLost } from './link.ts'

export interface StormOrder {
  target: Target
  username: string
  clients: number
  /** True: each connects once, and the order is answered when all have. False: again and again, whatever it is told. */
  stay: boolean
}

/** What there was since the order. */
export interface Stormed {
  accepted: number
  refused: number
  seconds: number
}

/** Of those that stay. */
const underWay = 64
let running = true
let accepted = 0
let refused = 0

process.once('disconnect', () => process.exit(1))
process.once('message', async (order: StormOrder) => {
  setOnLost(() => {})
  const beganMs = performance.now()
  const tell = () =>
    process.send!({ accepted, refused, seconds: (performance.now() - beganMs) / 1_000 } satisfies Stormed)
  const storms = Array.from({ length: order.stay ? 0 : order.clients }, (_, i) => connectOn(order, i))
  if (order.stay) await Promise.all(Array.from({ length: underWay }, (_, i) => gather(order, i)))
  process.once('message', async () => {
    running = false
    await Promise.all(storms)
    tell()
  })
  tell()
})

async function connectOn(order: StormOrder, i: number): Promise<void> {
  while (running) await (await open(order, i)).close()
}

async function gather(order: StormOrder, first: number): Promise<void> {
  for (let i = first; i < order.clients; i += underWay) await open(order, i)
}

async function open({ target: { host, port, tls = false }, username }: StormOrder, i: number): Promise<Link> {
  // Loopback has 28,000 ports per source address, and a closed one rests for a minute.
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
