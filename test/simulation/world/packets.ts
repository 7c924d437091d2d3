import { Buffer } from 'node:buffer'

export interface RawPacket {
  /** The first byte: the packet type and its flags. */
  head: number
  body: Buffer
}

/** Cuts bytes into MQTT packets without decoding or validating them. `rest` is the start of an incomplete packet. */
export function splitPackets(bytes: Buffer): { packets: RawPacket[]; rest: Buffer } {
  const packets: RawPacket[] = []
  let start = 0
  for (;;) {
    let at = start + 1
    let length = 0
    for (let scale = 1, more = true; more; scale *= 128, at++) {
      const byte = bytes[at] ?? 0
      length += (byte & 0x7f) * scale
      more = byte >= 0x80
    }
    if (at + length > bytes.length) return { packets, rest: bytes.subarray(start) }
    packets.push({ head: bytes[start]!, body: bytes.subarray(at, at + length) })
    start = at + length
  }
}

/** Encodes a packet from its first byte and the fields of its body, which must be shorter than 16 KiB. */
export function packetOf(head: number, fields: readonly (Buffer | readonly number[])[]): Buffer {
  const body = Buffer.concat(fields.map((field) => Buffer.from(field)))
  const length = body.length < 0x80 ? [body.length] : [0x80 | (body.length & 0x7f), body.length >> 7]
  return Buffer.concat([Buffer.from([head, ...length]), body])
}

/** Encodes an ASCII string of up to 255 characters with its length. */
export function stringOf(text: string): Buffer {
  return Buffer.from(`\0${String.fromCharCode(text.length)}${text}`, 'latin1')
}
