/** Plays the client's side of one connection. It waits only for events of its socket, never for time. */
import { connect, type Socket } from 'node:net'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { type ConnectionOptions, connect as connectTls } from 'node:tls'
import type { NodeWithPorts } from './node.ts'

/** The last request on an HTTP/2 connection makes the node echo this text. Other protocols let the node close. */
export const ECHO = 'the-last-request'

export interface Conversation {
  /** The PROXY header. */
  proxy?: Buffer | undefined
  tls?:
    | (Pick<ConnectionOptions, 'maxVersion' | 'ALPNProtocols' | 'servername'> & { hasCertificate?: boolean })
    | undefined
  /** The requests. Once it has all of them, the node must close the connection or send {@link ECHO}. */
  bytes: Buffer
  /** Replaces {@link ECHO} as the text after which the client closes. */
  response?: string
  /** The positions at which a new write begins, in percent of the bytes. */
  splits?: readonly number[]
  /** How and when the client closes. By default, it waits for the node. A number is a percentage of the bytes. */
  close?: { how: 'end' | 'destroy' | 'reset'; at: 'proxy' | 'handshake' | 'response' | number } | undefined
}

/** Returns what the node has sent. */
export async function converse(node: NodeWithPorts, port: string, conversation: Conversation): Promise<string> {
  const { proxy, tls, bytes, response = ECHO, splits = [], close } = conversation
  const raw = connect({ host: '127.0.0.1', port: node.process.port(port), noDelay: true }).on('error', () => {})
  const closed = new Promise<void>((resolve) => raw.once('close', () => resolve()))
  const unlessClosed = (start: (done: () => void) => void) => Promise.race([closed, new Promise<void>(start)])
  let socket: Socket = raw
  let received = ''
  const write = (chunk: Buffer) => unlessClosed((done) => socket.write(chunk, () => done())).then(() => nextTurn())
  const leave = async () => {
    if (close?.how === 'end') socket.end().resume()
    // libuv cannot reset a socket that is shutting down.
    else if (close?.how === 'reset' && !raw.destroyed && !socket.writableEnded) raw.resetAndDestroy()
    else raw.destroy()
    await closed
    socket.destroy()
    return received
  }

  await unlessClosed((done) => raw.once('connect', done))
  if (proxy !== undefined) await write(close?.at === 'proxy' ? proxy.subarray(0, proxy.length >> 1) : proxy)
  if (close?.at === 'proxy' || raw.destroyed) return await leave()
  if (tls !== undefined) {
    const { ca, ...identity } = node.credentials
    const { hasCertificate, ...options } = tls
    const client = { ca, ...(hasCertificate && identity), ...options, checkServerIdentity: () => undefined }
    socket = connectTls({ socket: raw, host: '127.0.0.1', ...client }).on('error', () => raw.destroy())
    await (close?.at === 'handshake' ? nextTurn() : unlessClosed((done) => socket.once('secureConnect', done)))
  }
  if (close?.at === 'handshake') return await leave()

  const answered = unlessClosed((done) =>
    socket.on('data', (chunk: Buffer) => {
      received += chunk.toString('latin1')
      if (close?.at === 'response' || received.includes(response)) done()
    }),
  )
  const last = typeof close?.at === 'number' ? close.at : 100
  let start = 0
  for (const percent of [...splits.filter((each) => each < last).toSorted((a, b) => a - b), last]) {
    const end = Math.floor((bytes.length * percent) / 100)
    if (end > start && socket.writable) await write(bytes.subarray(start, end))
    start = end
  }
  if (typeof close?.at !== 'number') await answered
  return await leave()
}
