import { createServer } from 'node:net'

/** Returns distinct ports that were free a moment ago, from below the system's ephemeral port range. */
export async function freePorts(count: number): Promise<number[]> {
  const ports: number[] = []
  for (let port = 10_000 + ((process.pid * 101) % 15_000); ports.length < count; port++) {
    if (await isFree(port)) ports.push(port)
  }
  return ports
}

export function isFree(port: number): Promise<boolean> {
  return new Promise((resolve) => {
    const server = createServer()
    server.once('error', () => resolve(false))
    server.listen(port, '127.0.0.1', () => server.close(() => resolve(true)))
  })
}
