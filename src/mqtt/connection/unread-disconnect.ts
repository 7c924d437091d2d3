import { decodePacket, FRAME_READY, type FrameReader, PACKET, REASON } from '../codec/index.ts'
import type { Connection } from './connection.ts'

/**
 * Time to search for the DISCONNECT. It equals the wait for pending publishes, because the client's next connection
 * waits for both.
 */
const LISTEN_MS = 1_000

/**
 * Whether the client had sent a DISCONNECT that was still unread when this node ended the connection. Such a DISCONNECT withdraws
 * the will all the same [MQTT-3.14.4-3].
 *
 * @param reader the input that was read but not handled
 * @param input `ended`: nothing more arrives. `paused`: much may wait in the kernel and in the client. `flowing`: only what arrived
 * since the last poll is unread.
 */
export function hadDisconnected(
  connection: Connection,
  reader: FrameReader,
  input: 'ended' | 'paused' | 'flowing',
): Promise<boolean> {
  const { transport, front } = connection
  return new Promise((resolve) => {
    const done = (disconnected: boolean) => {
      cancel()
      transport.onData = () => {}
      resolve(disconnected)
    }
    const cancel = front.clock.after(LISTEN_MS, () => done(false))
    const scan = () => {
      const found = findDisconnect(connection, reader)
      if (found !== null) done(found)
    }
    transport.onData = (chunk) => {
      reader.push(chunk)
      scan()
    }
    transport.onClose = () => done(false)
    scan()
    if (input === 'ended') done(false)
    // The event loop polls its sockets between two deferred calls.
    else if (input === 'flowing')
      front.defer(() => front.defer(() => done(findDisconnect(connection, reader) ?? false)))
  })
}

/** Skips to the DISCONNECT and returns whether it discards the will. Returns null if none has arrived yet. */
function findDisconnect({ version }: Connection, reader: FrameReader): boolean | null {
  while (reader.next() === FRAME_READY) {
    const { buffer, first, body, end } = reader
    if (first >> 4 !== PACKET.DISCONNECT) continue
    const packet = decodePacket(buffer, first, body, end, version, 'from-client')
    return packet.type === 'disconnect' && packet.reasonCode === REASON.SUCCESS
  }
  return null
}
