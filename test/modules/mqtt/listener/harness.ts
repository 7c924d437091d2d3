import { execFileSync } from 'node:child_process'
import { X509Certificate } from 'node:crypto'
import { appendFileSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { connect, type NetConnectOpts, type Socket } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, vi } from 'vitest'
import { silentLogger } from '../../../../src/base/logging.ts'
import { systemClock } from '../../../../src/base/time/clock.ts'
import {
  Admission,
  type ConnectionInfo,
  type Listener,
  type ListenerContext,
  type ListenerOptions,
  openListeners,
  type Transport,
} from '../../../../src/mqtt/listener/index.ts'
import { realScheduler } from '../../../support/scheduler.ts'

export const NO_TLS = { cert: null, key: null, ca: null, requireClientCert: false, tenantFromCert: 'none' } as const

export function listenerOptions(changes: Partial<ListenerOptions> = {}): ListenerOptions {
  return {
    name: 'test',
    type: 'tcp',
    host: '127.0.0.1',
    port: 0,
    path: null,
    backlog: 511,
    proxyProtocol: 'off',
    connectionsMax: null,
    tls: NO_TLS,
    ...changes,
  }
}

export function listenerContext(changes: Partial<ListenerContext> = {}): ListenerContext {
  return {
    clock: systemClock,
    scheduler: realScheduler(),
    logger: silentLogger,
    admission: new Admission(1000),
    connectionRatePerSecond: 1000,
    handshakeTimeoutMs: 60_000,
    handshakesMax: 100,
    ticketSecrets: [Buffer.alloc(32, 1)],
    ...changes,
  }
}

/** What the broker's side of one connection saw. */
export interface Seen {
  transport: Transport
  info: ConnectionInfo
  received: Buffer[]
  text(): string
  bytes: number
  closed: Error | null | undefined
  drained: number
}

export interface Opened {
  listener: Listener
  seen: Seen[]
  context: ListenerContext
}

const cleanups: (() => unknown)[] = []
afterEach(async () => {
  for (const cleanup of cleanups.splice(0).reverse()) await cleanup()
})

export function cleanup(action: () => unknown): void {
  cleanups.push(action)
}

/** Opens one listener whose connections are recorded; `onOpen` runs within the handler. */
export async function open(
  options: Partial<ListenerOptions> = {},
  contextChanges: Partial<ListenerContext> = {},
  onOpen: (seen: Seen) => void = () => {},
): Promise<Opened> {
  const seen: Seen[] = []
  const context = listenerContext(contextChanges)
  const handler = (transport: Transport, info: ConnectionInfo) => {
    const entry: Seen = {
      transport,
      info,
      received: [],
      text: () => Buffer.concat(entry.received).toString('latin1'),
      bytes: 0,
      closed: undefined,
      drained: 0,
    }
    transport.onData = (buffer) => {
      entry.received.push(Buffer.from(buffer))
      entry.bytes += buffer.length
    }
    transport.onClose = (error) => {
      if (entry.closed !== undefined) throw new Error('onClose was called twice')
      entry.closed = error
    }
    transport.onDrain = () => {
      entry.drained++
    }
    seen.push(entry)
    onOpen(entry)
  }
  const [listener] = await openListeners([listenerOptions(options)], handler, context)
  cleanup(async () => {
    await listener!.close()
    for (const { transport } of seen) transport.destroy()
  })
  return { listener: listener!, seen, context }
}

export class Client {
  readonly socket: Socket
  received = ''
  bytes = 0
  ended = false
  closed = false
  error: NodeJS.ErrnoException | null = null

  constructor(socket: Socket) {
    this.socket = socket
    socket.on('data', (chunk: Buffer) => {
      this.bytes += chunk.length
      if (this.bytes < 1_000_000) this.received += chunk.toString('latin1')
    })
    socket.on('end', () => {
      this.ended = true
    })
    socket.on('close', () => {
      this.closed = true
    })
    socket.on('error', (error) => {
      this.error = error
    })
    cleanup(() => socket.destroy())
  }
}

export function dial(to: { port: number } | { path: string }, options: Partial<NetConnectOpts> = {}): Client {
  const target = 'path' in to ? to : { host: '127.0.0.1', port: to.port }
  return new Client(connect({ ...target, ...options } as NetConnectOpts))
}

/** Ends a transport with a linger timer that never fires. The real one would cut the close short after a stall. */
export function endWithoutDeadline(transport: Transport, last: Buffer): void {
  vi.useFakeTimers({ toFake: ['setTimeout'] })
  try {
    transport.end(last)
  } finally {
    vi.useRealTimers()
  }
}

export function temporaryDirectory(): string {
  const directory = mkdtempSync(join(tmpdir(), 'flockmq-listener-'))
  cleanup(() => rmSync(directory, { recursive: true, force: true }))
  return directory
}

export interface Pem {
  cert: string
  key: string
}

/** A test CA that issues server and client certificates with openssl. */
export class Authority {
  readonly directory = mkdtempSync(join(tmpdir(), 'flockmq-certs-'))
  readonly ca: Pem
  #serial = 1

  /** @param parent makes this an intermediate CA */
  constructor(name = 'Test Authority', parent?: Authority, days = 2) {
    this.ca = this.#paths('ca')
    const signer = parent === undefined ? [] : ['-CA', parent.ca.cert, '-CAkey', parent.ca.key]
    const files = ['-keyout', this.ca.key, '-out', this.ca.cert]
    openssl(['req', '-x509', ...KEY, ...files, ...signer, '-days', String(days), '-subj', `/CN=${name}`])
  }

  /** `chain` appends this CA's certificate to the issued one. `usage` is the extended key usage. */
  issue(name: string, subject: string, { rsa = false, days = 2, chain = false, usage = '' } = {}): Pem {
    const { cert, key } = this.#paths(name)
    const request = join(this.directory, `${name}.csr`)
    const extensions = join(this.directory, 'extensions')
    writeFileSync(extensions, 'subjectAltName=DNS:localhost,DNS:hooks.test,IP:127.0.0.1\n')
    if (usage !== '') appendFileSync(extensions, `extendedKeyUsage=${usage}\n`)
    openssl(['req', ...(rsa ? RSA_KEY : KEY), '-keyout', key, '-out', request, '-subj', subject])
    const signer = ['-CA', this.ca.cert, '-CAkey', this.ca.key, '-set_serial', String(++this.#serial)]
    openssl(['x509', '-req', '-in', request, ...signer, '-out', cert, '-days', String(days), '-extfile', extensions])
    if (chain) appendFileSync(cert, readFileSync(this.ca.cert))
    return { cert, key }
  }

  /** Replaces this CA's revocation list, which is valid for one hour, and returns its path. */
  revoke(revoked: readonly Pem[]): string {
    const [index, config, crl] = ['index', 'ca.cnf', 'crl.pem'].map((name) => join(this.directory, name))
    const serials = revoked.map(({ cert }) => new X509Certificate(readFileSync(cert)).serialNumber)
    writeFileSync(
      index!,
      serials.map((serial) => `R\t400101000000Z\t200101000000Z\t${serial}\tunknown\t/CN=x\n`).join(''),
    )
    writeFileSync(config!, `[ca]\ndefault_ca=own\n[own]\ndatabase=${index}\ndefault_md=sha256\n`)
    openssl([
      'ca',
      '-gencrl',
      '-config',
      config!,
      '-cert',
      this.ca.cert,
      '-keyfile',
      this.ca.key,
      '-crlhours',
      '1',
      '-out',
      crl!,
    ])
    return crl!
  }

  remove(): void {
    rmSync(this.directory, { recursive: true, force: true })
  }

  #paths(name: string): Pem {
    return { cert: join(this.directory, `${name}.pem`), key: join(this.directory, `${name}.key`) }
  }
}

const KEY = ['-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:prime256v1', '-nodes']
const RSA_KEY = ['-newkey', 'rsa:2048', '-nodes']

function openssl(args: string[]): void {
  execFileSync('openssl', args, { stdio: 'pipe' })
}
