/** A tenant that opens connections and calls, and then neither finishes its requests nor reads the responses. */
import { once } from 'node:events'
import { type ClientHttp2Session, connect as connectHttp2 } from 'node:http2'
import { connect, type Socket } from 'node:net'
import type { NodeProcess } from '../../support/node-process.ts'

export const TOKENS = { operator: 'token-of-the-operator', default: 'token-of-default', other: 'token-of-other' }
export const TENANT_PATH = '/api/v1/tenants/default'
export const AUTHORIZATION = `authorization: Bearer ${TOKENS.default}\r\n`

type Part = string | Uint8Array

/** Returns the line and headers of a request with the tenant's token. */
export function head(method: string, path: string, bodyBytes = 0, headers = ''): string {
  const body = bodyBytes > 0 ? `content-type: application/json\r\ncontent-length: ${bodyBytes}\r\n` : ''
  return `${method} ${TENANT_PATH}${path} HTTP/1.1\r\nhost: a\r\n${AUTHORIZATION}${body}${headers}\r\n`
}

export function post(path: string, body: unknown, headers = ''): Part[] {
  const bytes = Buffer.from(JSON.stringify(body))
  return [head('POST', path, bytes.length, headers), bytes]
}

/** Encodes a length-delimited protobuf field. */
export function field(id: number, ...parts: Part[]): Buffer {
  const value = Buffer.concat(parts.map((part) => Buffer.from(part)))
  const prefix = [(id << 3) | 2]
  let rest = value.length
  for (; rest > 127; rest >>>= 7) prefix.push((rest & 127) | 128)
  return Buffer.concat([Buffer.from([...prefix, rest]), value])
}

/** Adds the prefix of a gRPC message. */
export function frame(message: Buffer): Buffer {
  const framed = Buffer.concat([Buffer.alloc(5), message])
  framed.writeUInt32BE(message.length, 1)
  return framed
}

export class Caller {
  readonly node: NodeProcess
  readonly #sockets: Socket[] = []
  readonly #sessions: ClientHttp2Session[] = []

  constructor(node: NodeProcess) {
    this.node = node
  }

  /** Opens connections that each send `parts`, and read nothing. */
  async send(listener: 'api' | 'http', count: number, ...parts: Part[]): Promise<void> {
    for (let i = 0; i < count; i++) {
      const socket = await this.#connect(listener)
      for (const part of parts) socket.write(part)
    }
  }

  /** Opens a gRPC connection with calls that each send `request`, and read nothing. */
  async call(count: number, path: string, request: Buffer, { token = true, ends = true } = {}): Promise<void> {
    const socket = await this.#connect('rpc')
    const session = connectHttp2(`http://${this.node.rpcAddress}`, {
      createConnection: () => socket,
      maxSessionMemory: 1024,
    })
    this.#sessions.push(session.on('error', () => {}))
    const headers = {
      ':method': 'POST',
      ':path': path,
      'content-type': 'application/grpc',
      'grpc-timeout': '1H',
      ...(token && { authorization: `Bearer ${TOKENS.default}` }),
    }
    for (let i = 0; i < count && !session.destroyed; i++) {
      const stream = session.request(headers).on('error', () => {})
      if (ends) stream.end(request)
      else stream.write(request)
    }
  }

  /** Sends a request with the tenant's token, and reads the response. */
  async fetch(method: string, path: string, body: Part | null = null): Promise<{ status: number; text: string }> {
    const headers = { authorization: `Bearer ${TOKENS.default}`, 'content-type': 'application/json' }
    const response = await fetch(this.node.api + TENANT_PATH + path, { method, headers, body })
    return { status: response.status, text: await response.text() }
  }

  close(): void {
    for (const session of this.#sessions.splice(0)) session.destroy()
    for (const socket of this.#sockets.splice(0)) socket.destroy()
  }

  /** The caller has an address of its own, because unauthenticated connections are divided by address. */
  async #connect(listener: string): Promise<Socket> {
    const socket = connect({ host: '127.0.0.1', port: this.node.port(listener), localAddress: '127.0.0.2' })
    this.#sockets.push(socket.on('error', () => {}))
    if (listener !== 'rpc') socket.pause()
    await once(socket, 'connect').catch(() => this.node.assertAlive())
    return socket
  }
}
