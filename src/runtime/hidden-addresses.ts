/**
 * Warns of rules on source networks where a proxy hides the clients' addresses. It needs evidence: the Helm chart's
 * statement, or a proxy's header. Many clients with one address are no evidence, because a site may use NAT.
 */
import type { Logger } from '../base/logging.ts'
import { parseAddress, parseRange } from '../base/net/ip-ranges.ts'
import { listenerProviders } from '../config/auth-providers.ts'
import type { Config } from '../config/index.ts'
import type { ConnectionInfo } from '../mqtt/listener/index.ts'
import { servesHttp, usesWebSocket } from '../mqtt/listener/types.ts'

/** A proxy with another address is probably the client's own, which the operator must not trust. */
const LOCAL_RANGES: readonly unknown[] = ['loopback', 'private', 'uniqueLocal', 'carrierGradeNat']
const SERVICE =
  'the Kubernetes service has externalTrafficPolicy: Cluster; set service.externalTrafficPolicy=Local, or use the PROXY protocol'
const PROXY = 'a proxy that sends X-Forwarded-For is not in trustedProxies; add it if it is yours'

interface Parts {
  config: Config
  cluster: {
    overlay: { keys: { set(key: string, value: Uint8Array): void; entries(prefix: string): readonly unknown[] } }
  }
  log: Pick<Logger, 'warn'>
}

export class HiddenAddresses {
  readonly #parts: Parts
  readonly #isBehindService: boolean
  /** The listeners whose proxy this process has announced, and those that it has logged. */
  readonly #announced = new Set<string>()
  readonly #logged = new Set<string>()

  /** @param trafficPolicy set by the chart. An earlier release's image would reject a variable that starts with `FLOCKMQ_`. */
  constructor(parts: Parts, trafficPolicy: string | undefined = process.env.K8S_EXTERNAL_TRAFFIC_POLICY) {
    this.#parts = parts
    this.#isBehindService = trafficPolicy === 'Cluster'
  }

  /** Returns the names of the enabled listeners, or only of those with this auth provider. */
  listeners(provider?: string): string[] {
    const { mqtt, plugins } = this.#parts.config
    return Object.entries(mqtt.listeners)
      .filter(
        ([, each]) => each.enabled && (provider === undefined || listenerProviders(each, plugins).includes(provider)),
      )
      .map(([name]) => name)
  }

  /**
   * Returns the warnings for a rule that applies on these listeners.
   * @param networks its addresses and ranges, or null if they are unknown
   */
  warnings(networks: readonly string[] | null, listeners: readonly string[] = this.listeners()): string[] {
    const ranges = networks?.flatMap((entry) => parseRange(entry) ?? []).filter(({ prefix }) => prefix > 0)
    if (ranges?.length === 0) return []
    // A service never gives a client a loopback address, but a proxy on the same machine does.
    const isLoopback = ranges?.every(({ address }) => address.range() === 'loopback') ?? false
    const { keys } = this.#parts.cluster.overlay
    const translated = isLoopback ? [] : listeners.filter((name) => this.#isTranslated(name))
    const proxied = listeners.filter((name) => keys.entries(keyOf(name)).length > 0)
    return [...describe(translated, SERVICE), ...describe(proxied, PROXY)]
  }

  /** Takes note of an authenticated client. The log also covers the networks of tokens, webhooks, databases and plugins. */
  loggedIn(
    {
      listener,
      remoteAddress,
      ignoresForwardedFor,
    }: Pick<ConnectionInfo, 'listener' | 'remoteAddress' | 'ignoresForwardedFor'>,
    networks: readonly string[] | undefined,
  ): void {
    const { cluster, log } = this.#parts
    const isProxied = ignoresForwardedFor === true && LOCAL_RANGES.includes(parseAddress(remoteAddress)?.range())
    if (isProxied && !this.#announced.has(listener)) {
      this.#announced.add(listener)
      cluster.overlay.keys.set(keyOf(listener), Uint8Array.of(1))
    }
    if (networks === undefined || this.#logged.has(listener) || !(isProxied || this.#isTranslated(listener))) return
    for (const reason of this.warnings(networks, [listener])) {
      this.#logged.add(listener)
      log.warn(
        { listener, address: remoteAddress, reason },
        'A user is limited to networks, but a proxy hides client addresses',
      )
    }
  }

  /** Whether the Kubernetes service replaces the addresses on a listener, and no header restores them. */
  #isTranslated(name: string): boolean {
    const listener = this.#parts.config.mqtt.listeners[name]
    if (!this.#isBehindService || listener === undefined) return false
    const { type, host, proxyProtocol, trustedProxies } = listener
    if (type === 'unix' || host === 'localhost' || parseAddress(host)?.range() === 'loopback') return false
    return proxyProtocol === 'off' && !(trustedProxies.length > 0 && (usesWebSocket(type) || servesHttp(type)))
  }
}

/** The gossip key of a listener with an untrusted proxy. It ends with the restart that a change of `trustedProxies` needs. */
function keyOf(listener: string): string {
  return `untrusted-proxy/${listener.slice(0, 48)}/`
}

function describe(listeners: readonly string[], cause: string): string[] {
  if (listeners.length === 0) return []
  const where = `${listeners.length === 1 ? 'listener' : 'listeners'} ${listeners.join(', ')}`
  return [
    `limits and bans by address may see a proxy instead of the client on ${where}: ${cause} (docs/operations/proxies.md#hidden-addresses)`,
  ]
}
