/**
 * A child process of `idle-tenants` with the devices of one cluster, so that two clusters need no higher open file limit
 * than one. It sends a message once all are connected, and disconnects them when its parent closes the IPC channel.
 */
import { once } from 'node:events'
import { setTimeout as delay } from 'node:timers/promises'
import { disconnectPacket } from '../../../src/loadgen/codec.ts'
import { Link } from '../../../src/loadgen/link.ts'

export interface SilentDevices {
  host: string
  port: number
  sessions: number
  tenants: number
}

const IN_FLIGHT = 100
const ATTEMPTS_MAX = 20
const RETRY_MS = 300

const { host, port, sessions, tenants } = JSON.parse(process.argv[2]!) as SilentDevices
const common = { host, port, version: 5, clean: false, sessionExpirySeconds: 86_400, keepAliveSeconds: 60 } as const
const links = Array.from(
  { length: sessions },
  (_, i) => new Link({ ...common, clientId: `device-${i}`, username: `tenant-${i % tenants}/device` }),
)

async function forEachLink(run: (link: Link) => Promise<void>): Promise<void> {
  const rest = links.values()
  const work = async () => {
    for (const link of rest) await run(link)
  }
  await Promise.all(Array.from({ length: IN_FLIGHT }, work))
}

/** Retries, because a node that is short of CPU time refuses part of a burst. */
async function open(link: Link): Promise<void> {
  for (let attempt = 1; ; attempt++) {
    try {
      return await link.open()
    } catch (error) {
      if (attempt === ATTEMPTS_MAX) throw error
      await link.close()
      await delay(RETRY_MS)
    }
  }
}

await forEachLink(open)
process.send!('connected')
await once(process, 'disconnect')
await forEachLink((link) => link.close(disconnectPacket))
