import { decodePacket, FRAME_READY, type FrameReader, PACKET, REASON } from '../codec/index.ts'
import type { Connection } from './connection.ts'

/** As long as its publishes may take to be settled: the client's next connection waits. */
const LISTEN_MS = 1_000

/**
 * Whether a client had disconnected before this node ended its connection, which it did not read then: its DISCONNECT lies
 * behind publishes that nobody takes any more, and withdraws its will all the same [MQTT-3.14.4-3].
 *
 * @param reader what was read already
 * @param isCut nothing more comes
 */
export function hadDisconnected(connection: Connection, reader: FrameReader, isCut: boolean): Promise<boolean> {
  const { transport, front } = connection
  return new Promise((resolve) => {
    const done = (disconnected: boolean) => {
      cancel()
      transport.onData = () => {}
      resolve(disconnected)
    }
    const cancel = front.clock.after(LISTEN_MS, () => done(false))
    const look = () => {
      const found = findDisconnect(connection, reader)
      if (found !== null) done(found)
    }
    transport.onData = (chunk) => {
      reader.push(chunk)
      look()
    }
    transport.onClose = () => done(false)
    look()
    if (isCut) done(false)
  })
}

/** Null: it has not come yet. */
function findDisconnect({ version }: Connection, reader: FrameReader): boolean | null {
  while (reader.next() === FRAME_READY) {
    const { buffer, first, body, end } = reader
    if (first >> 4 !== PACKET.DISCONNECT) continue
    const packet = decodePacket(buffer, first, body, end, version, 'from-client')
    return packet.type === 'disconnect' && packet.reasonCode === REASON.SUCCESS
  }
  return null
}
