import { randomInt } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import { isEmpty } from './operator.ts'
import type { Target, Tenant } from './target.ts'
import { Dialer, type Endpoint } from './tcp.ts'
import type { Venue } from './venue.ts'

const DEFAULT_PORTS: Record<string, number> = { 'mqtt:': 1883, 'mqtts:': 8883 }
/** Ten random digits of base 36 are 51 bits. All prefixes have one length, so none starts with another. */
const PREFIX_LENGTH = 10

/** Any MQTT broker, at `mqtt://[user:password@]host[:port]` or `mqtts://`. Throws if the URL is invalid. */
export function urlTarget(url: string): Target {
  const { endpoint, login, address } = parse(url)
  const dialer = new Dialer()
  const unsupported = (what: string) => new Error(`A broker at a URL does not support ${what}`)
  const dial: Tenant['dial'] = (_place, events) =>
    dialer.dial(endpoint, events).catch((error: NodeJS.ErrnoException) => {
      // The error has no message if the host has several addresses.
      throw new Error(`Cannot connect to the broker at ${address}: ${error.message || error.code}`, { cause: error })
    })
  return {
    nowMs: () => performance.now(),
    sleep: (ms) => sleep(ms),
    run: (work) => work(),
    createTenant: async (setup) => {
      if (!isEmpty(setup)) throw unsupported('tenant settings or rules')
      const prefix = Array.from({ length: PREFIX_LENGTH }, () => randomInt(36).toString(36)).join('')
      return { login, prefix, dial, publishBatch: () => Promise.reject(unsupported('HTTP batches')) }
    },
    drain: () => Promise.reject(unsupported('a drain')),
    restart: () => Promise.reject(unsupported('a restart')),
    rebalance: () => Promise.reject(unsupported('range operations')),
    crossings: async () => ({}),
    close: async () => dialer.close(),
  }
}

/** No error quotes any part of the URL, because a mistyped one can have its password anywhere. */
function parse(text: string): { endpoint: Endpoint; login: Tenant['login']; address: string } {
  const invalid = (why: string) =>
    new Error(`Invalid broker URL: ${why}. Write mqtt://[user:password@]host[:port], or mqtts:// for TLS`)
  const decode = (part: string) => {
    try {
      return decodeURIComponent(part)
    } catch {
      throw invalid('a % in the user or password must be written as %25')
    }
  }
  if (!URL.canParse(text)) throw invalid('its syntax or port is wrong, or its password is not percent-encoded')
  const { protocol, hostname, port, username, password, pathname, search, hash } = new URL(text)
  const defaultPort = DEFAULT_PORTS[protocol]
  if (defaultPort === undefined) throw invalid('its scheme is neither mqtt nor mqtts')
  if (hostname === '') throw invalid('it has no host')
  if (!['', '/'].includes(pathname + search + hash))
    throw invalid('it has a path or a query, or its password is not percent-encoded')
  const host = hostname.replace(/^\[(.*)\]$/, '$1')
  const endpoint = { host, port: port === '' ? defaultPort : Number(port), tls: protocol === 'mqtts:' }
  const login = {
    ...(username + password !== '' && { username: decode(username) }),
    ...(password !== '' && { password: Buffer.from(decode(password)) }),
  }
  return { endpoint, login, address: `${protocol}//${hostname}:${endpoint.port}` }
}

export const urlVenue = (url: string, waitMsMax: number): Venue => ({
  open: async () => urlTarget(url),
  conditions: () => ({ nodes: 1, timing: null, isAnyBroker: true, waitMsMax }),
  isPlain: true,
})
