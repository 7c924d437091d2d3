import { decodePacket, FRAME_READY, type FrameReader, PACKET, REASON } from '../codec/index.ts'
import type { Connection } from './connection.ts'

/**
 * Time to search for the DISCONNECT. It equals the wait for pending publishes, because the client's next connection
 * waits for both.
 */
const LISTEN_MS = 1_000

/**
 * Checks whether the client had already sent a DISCONNECT when the broker closed its connection with reads paused. That
 * DISCONNECT lies behind publishes that will not be processed, but it must still discard the will [MQTT-3.14.4-3].
 *
 * @param reader holds the input that was received and not parsed
 * @param transportClosed true if no more input can arrive
 */
export function hadDisconnected(
  connection: Connection,
  reader: FrameReader,
  transportClosed: boolean,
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
    if (transportClosed) done(false)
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
