/** Servers on loopback that send what a test or the fuzzer has prepared. This file does not import vitest. */
import { once } from 'node:events'
import { type AddressInfo, createServer, type Socket } from 'node:net'

/** A client that is silent for this long is waiting for the rest of a damaged reply, so the server hangs up. */
const SILENCE_MS = 50
const TURN = '<turn>'

/** Runs a client against a server that exists only during the call. */
export async function withServer<Result>(
  serve: (socket: Socket) => void,
  client: (port: number) => Promise<Result>,
): Promise<Result> {
  const sockets: Socket[] = []
  const server = createServer({ noDelay: true }, (socket) => {
    sockets.push(socket.on('error', () => {}))
    serve(socket)
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  try {
    return await client((server.address() as AddressInfo).port)
  } finally {
    server.close()
    for (const socket of sockets) socket.destroy()
  }
}

/** Joins the replies of one conversation into a sample for the fuzzer. Strings are Latin-1. */
export function conversation(...replies: (string | Buffer)[]): Buffer {
  return Buffer.from(replies.map((reply) => reply.toString('latin1')).join(TURN), 'latin1')
}

/**
 * Returns a server that responds to each request with the next reply of a {@link conversation}, and then hangs up.
 * @param encode turns a reply into the bytes to send
 */
export function replay(
  input: Buffer,
  encode: (reply: string, request: Buffer) => Buffer = (reply) => Buffer.from(reply, 'latin1'),
): (socket: Socket) => void {
  return (socket) => {
    const replies = input.toString('latin1').split(TURN)
    socket.on('data', (request: Buffer) => {
      if (replies.length === 0) return
      socket.setTimeout(SILENCE_MS).write(encode(replies.shift()!, request))
      if (replies.length === 0) socket.end()
    })
    socket.on('timeout', () => socket.destroy())
  }
}

/** Writes the chunk repeatedly, as fast as the client reads, until the connection closes. */
export function flood(socket: Socket, chunk: Buffer): void {
  const write = (error?: Error | null): void => {
    if (!error && socket.writable) socket.write(chunk, (failure) => setImmediate(write, failure))
  }
  write()
}
