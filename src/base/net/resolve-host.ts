/**
 * Every name lookup of this process. The system's resolver runs on only two threads, and a lookup holds one until the DNS
 * server has responded or timed out. Names whose server is silent must not keep the others from those threads.
 */
import { ADDRCONFIG } from 'node:dns'
import { lookup } from 'node:dns/promises'
import { isIP } from 'node:net'
import { evictOldest } from '../collections/bounded-map.ts'
import { readRegularFile } from '../io/bounded-read.ts'

const IS_WINDOWS = process.platform === 'win32'
/** On Windows, `/etc/hosts` would name a file that any user can create. */
const HOSTS_FILE = IS_WINDOWS ? 'C:/Windows/System32/drivers/etc/hosts' : '/etc/hosts'
/** A larger hosts file is left to the system's resolver. */
const HOSTS_BYTES_MAX = 256 * 1024
const UNANSWERED_MAX = 4096
/** As in `net.connect`, an address family that this host lacks is not queried. */
const HINTS = IS_WINDOWS ? 0 : ADDRCONFIG

/** The lookups in flight. Callers share them, because a lookup cannot be cancelled, and retries would pile up. */
const pending = new Map<string, Promise<string[]>>()
/** The names whose last lookup got no response from the DNS server. They take turns on one thread. */
const unanswered = new Set<string>()
let lastTurn: Promise<unknown> = Promise.resolve()

/** Returns the IP addresses of a host, in the order in which to try them. Rejects with the error of `dns.lookup`. */
export async function resolveHost(host: string): Promise<string[]> {
  if (isIP(host) !== 0) return [host]
  return [...(await pending.getOrInsertComputed(host, () => resolve(host).finally(() => pending.delete(host))))]
}

async function resolve(name: string): Promise<string[]> {
  const listed = await findInHostsFile(name.toLowerCase())
  if (listed.length > 0) return listed
  if (!unanswered.has(name)) return await query(name)
  const turn = lastTurn.then(() => query(name))
  lastTurn = turn.catch(() => {})
  return await turn
}

async function query(name: string): Promise<string[]> {
  unanswered.delete(name)
  try {
    return (await lookup(name, { all: true, hints: HINTS })).map(({ address }) => address)
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'EAI_AGAIN') evictOldest(unanswered.add(name), UNANSWERED_MAX)
    throw error
  }
}

/** The system's resolver reads this file first too, but only once it has a thread. */
async function findInHostsFile(name: string): Promise<string[]> {
  const text = String(await readRegularFile(HOSTS_FILE, HOSTS_BYTES_MAX).catch(() => ''))
  const addresses = new Set<string>()
  for (const line of text.toLowerCase().split('\n')) {
    if (!line.includes(name)) continue
    const [address = '', ...names] = line.replace(/#.*/s, '').trim().split(/\s+/)
    if (names.includes(name) && isIP(address) !== 0) addresses.add(address)
  }
  return [...addresses]
}
