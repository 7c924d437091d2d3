/** Finds ports for servers that start later, while other test processes do the same. */
import { createServer, type Server } from 'node:net'

/** The ports lie below the ephemeral range, in which an outgoing connection could take one before its server has started. */
const FIRST_PORT = 10_000
const PORT_COUNT = 22_000
/** The Fetch standard blocks this port, so neither `fetch` nor a browser would reach a server on it. */
const BLOCKED_PORT = 10_080
const RESERVATIONS_MAX = 256

let portsTried = process.pid * 1_009
const reservations: Server[] = []

/** Returns a port that is free, and that no other caller gets. */
export async function freePort(): Promise<number> {
  for (let attempt = 0; attempt < PORT_COUNT; attempt++) {
    const port = FIRST_PORT + (portsTried++ % PORT_COUNT)
    if (await reserve(port)) return port
  }
  throw new Error(`No free port from ${FIRST_PORT} to ${FIRST_PORT + PORT_COUNT - 1}`)
}

export async function freePorts(count: number): Promise<number[]> {
  const ports: number[] = []
  while (ports.length < count) ports.push(await freePort())
  return ports
}

/** Returns false if the port is blocked, in use or reserved. On Linux, an abstract socket reserves it across processes. */
export async function reserve(port: number): Promise<boolean> {
  if (port === BLOCKED_PORT) return false
  if (process.platform === 'linux') {
    const lock = createServer().unref()
    const isLocked = await new Promise<boolean>((resolve) => {
      lock.once('error', () => resolve(false)).listen(`\0flockmq-port-${port}`, () => resolve(true))
    })
    if (!isLocked) return false
    if (reservations.push(lock) > RESERVATIONS_MAX) reservations.shift()!.close()
  }
  return await isFree(port)
}

export function isFree(port: number): Promise<boolean> {
  return new Promise((resolve) => {
    const server = createServer()
    server.once('error', () => resolve(false))
    server.listen(port, '127.0.0.1', () => server.close(() => resolve(true)))
  })
}
