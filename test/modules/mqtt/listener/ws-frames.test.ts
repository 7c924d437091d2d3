import { expect, test } from 'vitest'
import { WsFrames } from '../../../../src/mqtt/listener/ws-frames.ts'

const MASK = [0xa5, 0x01, 0xff, 0x3c]

/** One masked frame. */
function frame(first: number, payload: Buffer): Buffer {
  const head = Buffer.alloc(10)
  const long = payload.length > 0xffff
  const end = payload.length < 126 ? 2 : long ? 10 : 4
  head[0] = first
  head[1] = 0x80 | (end === 2 ? payload.length : long ? 127 : 126)
  if (long) head.writeUInt32BE(payload.length, 6)
  else if (end === 4) head.writeUInt16BE(payload.length, 2)
  const masked = payload.map((byte, i) => byte ^ MASK[i % 4]!)
  return Buffer.concat([head.subarray(0, end), Buffer.from(MASK), masked])
}

const payload = (bytes: number) => Buffer.from(Array.from({ length: bytes }, (_, i) => (i * 7 + bytes) & 0xff))
const SIZES = [0, 5, 125, 126, 65_535, 65_536, 1, 0]
const PING = frame(0x89, Buffer.from('ping'))
const EMPTY_PING = frame(0x89, Buffer.alloc(0))
const GOODBYE = frame(0x88, Buffer.from([0x03, 0xe8]))
/** One message of each size, then all of them as one fragmented message with pings in between. */
const STREAM = Buffer.concat([
  ...SIZES.map((bytes) => frame(0x82, payload(bytes))),
  ...SIZES.flatMap((bytes, i) => [frame(i === 0 ? 0x02 : 0x00, payload(bytes)), i % 2 === 0 ? PING : EMPTY_PING]),
  frame(0x80, Buffer.from('end')),
  GOODBYE,
  frame(0x82, Buffer.from('too late')),
])
const BYTES = Buffer.concat([...SIZES, ...SIZES].map(payload).concat(Buffer.from('end')))

test.each([1, 7, 1_000, 65_536, STREAM.length])(
  'the payload is the same however the input is split: %d at a time',
  (step) => {
    const pings: Buffer[] = []
    const frames = new WsFrames((ping) => pings.push(ping))
    const pieces: Buffer[] = []
    for (let at = 0; at < STREAM.length; at += step) {
      const chunk = Buffer.from(STREAM.subarray(at, at + step))
      pieces.push(Buffer.from(frames.read(chunk)))
      chunk.fill(0)
    }
    expect(Buffer.concat(pieces).equals(BYTES)).toBe(true)
    expect(pings).toEqual(SIZES.map((_, i) => (i % 2 === 0 ? PING : EMPTY_PING)))
    expect(frames.last).toEqual(GOODBYE)
    expect(frames.text).toBe(false)
  },
)

test('after a text message starts, only the Close frame is passed on', () => {
  const frames = new WsFrames(() => {})
  const texts = [
    frame(0x82, Buffer.from('a')),
    frame(0x81, Buffer.from('text')),
    frame(0x82, Buffer.from('b')),
    GOODBYE,
  ]
  expect(frames.read(Buffer.concat(texts)).toString()).toBe('a')
  expect([frames.text, frames.last]).toEqual([true, GOODBYE])
})
