/** A real node that opens a port of every kind. */
import { readFileSync } from 'node:fs'
import { Authority } from '../../modules/mqtt/listener/harness.ts'
import { Fleet } from '../../support/fleet.ts'
import type { NodeOptions, NodeProcess } from '../../support/node-process.ts'
import { until } from '../../support/wait.ts'

export const TOKEN = 'a-token-for-the-tests-of-ports'

/** A listener, with the layers that a client must pass before it speaks the protocol. */
export interface Port {
  name: string
  protocol: 'mqtt' | 'ws' | 'http' | 'api' | 'grpc' | 'gossip'
  hasProxy?: boolean
  hasTls?: boolean
}

const PROTOCOLS = { tcp: 'mqtt', tls: 'mqtt', ws: 'ws', wss: 'ws', http: 'http', https: 'http' } as const
const LISTENERS = Object.entries(PROTOCOLS).flatMap(([type, protocol]) =>
  [false, true].map((hasProxy) => {
    const hasTls = ['tls', 'wss', 'https'].includes(type)
    return { name: hasProxy ? `${type}-proxy` : type, type, protocol, hasProxy, hasTls }
  }),
)

/** @param isSecured whether the API and the RPC port use TLS */
export function portsOf(isSecured: boolean): Port[] {
  return [
    ...LISTENERS,
    { name: 'api', protocol: 'api', hasTls: isSecured },
    { name: 'rpc', protocol: 'grpc', hasTls: isSecured },
    { name: 'cluster', protocol: 'gossip' },
  ]
}

export class NodeWithPorts {
  readonly fleet = new Fleet()
  readonly process: NodeProcess
  /** The certificate of the servers, which the clients use too. */
  readonly credentials: { ca: string; cert: string; key: string }
  readonly #authority = new Authority()

  constructor(options: NodeOptions = {}, isSecured = false) {
    const ca = this.#authority.ca.cert
    const { cert, key } = this.#authority.issue('node', '/CN=localhost')
    const read = (path: string) => readFileSync(path, 'utf8')
    this.credentials = { ca: read(ca), cert: read(cert), key: read(key) }
    const files = [`tls.cert=${cert}`, `tls.key=${key}`]
    const listeners = LISTENERS.flatMap(({ name, type, protocol, hasProxy, hasTls }) =>
      [
        `type=${type}`,
        'host=127.0.0.1',
        'port=0',
        ...(hasProxy ? ['proxyProtocol=required'] : []),
        ...(hasTls ? [...files, `tls.ca=${ca}`] : []),
        ...(protocol === 'mqtt' ? [] : ['trustedProxies=127.0.0.1']),
        ...(protocol === 'http' ? ['publishByGet=true'] : []),
        ...(name === 'tcp-proxy' ? ['trustedProxies=127.0.0.1', 'tls.fromProxy=fields'] : []),
      ].map((setting) => `mqtt.listeners.${name}.${setting}`),
    )
    const secured = [...files.flatMap((file) => [`api.${file}`, `rpc.${file}`]), `rpc.tls.ca=${ca}`]
    const set = [...listeners, `api.tokens.test.token=${TOKEN}`, 'api.tokens.test.role=admin']
    this.process = this.fleet.add([], {
      token: TOKEN,
      ...options,
      ...(isSecured && { certificate: this.credentials.ca }),
      set: isSecured ? [...set, ...secured] : set,
    })
  }

  async start(): Promise<void> {
    await this.process.start()
    await this.process.ready()
  }

  /** Waits until the node counts only `open` client connections, so none has leaked. */
  async released(open = 0): Promise<void> {
    let counts: number[] = []
    await until(
      () => `the node has ${open} connections, but its open and handshaking ones are ${counts}`,
      async () => {
        const metric = await this.process.scrape()
        counts = [metric('flockmq_listener_sockets'), metric('flockmq_listener_handshakes')]
        return counts[0] === open && counts[1] === 0
      },
    )
  }

  async end(): Promise<void> {
    await this.fleet.end()
    this.#authority.remove()
  }
}
