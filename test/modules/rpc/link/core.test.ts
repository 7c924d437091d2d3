import { Buffer } from 'node:buffer'
import { describe, expect, test } from 'vitest'
import { seededRandom } from '../../../../src/base/time/clock.ts'
import { compareClocks } from '../../../../src/rpc/link/core/clock-skew.ts'
import { Flow } from '../../../../src/rpc/link/core/flow.ts'
import { FrameWriter } from '../../../../src/rpc/link/core/frame-writer.ts'
import { LinkMetrics } from '../../../../src/rpc/link/core/metrics.ts'
import { FRAME_HEADER_BYTES, type FramePacket, stampFrame } from '../../../../src/rpc/link/core/packet.ts'
import { packetCodec } from '../../../../src/rpc/link/packet-codec.ts'
import { SMALL } from './sim-links.ts'

const { decodePacket, decodeTerms, encodeChallenge, encodeHello, encodeSealed, encodeTerms } = packetCodec
const frameOf = (packet: Buffer) => decodePacket(packet) as FramePacket

describe('packets', () => {
  test('a frame, byte by byte', () => {
    const packet = Buffer.alloc(FRAME_HEADER_BYTES + 3, 7)
    stampFrame(packet, 0, { number: 1, ack: 0x1_0000_0002, credit: 3, ping: true, late: true, bodyBytes: 3 })
    expect(packet.toString('hex')).toBe(
      '09' +
        '0100000000000000' +
        '11' +
        '0200000001000000' +
        '19' +
        '0300000000000000' +
        '2003' +
        '2a83808000' +
        '070707',
    )
    expect(frameOf(packet)).toMatchObject({ number: 1, ack: 0x1_0000_0002, credit: 3, ping: true, late: true })
    expect([...frameOf(packet).body]).toEqual([7, 7, 7])
  })

  test('of the handshake survive a round trip', () => {
    const nonce = Buffer.alloc(16, 5)
    const hello = {
      version: 1,
      cluster: 'c',
      node: 'ä',
      incarnation: 2 ** 45,
      target: 't',
      kind: 'bulk' as const,
      nonce,
    }
    expect(decodePacket(encodeHello(hello))).toEqual({ type: 'hello', ...hello })
    const challenge = { node: 'n', incarnation: 0, nonce, wallMs: 1_000_000_000_000 }
    expect(decodePacket(encodeChallenge(challenge))).toEqual({ type: 'challenge', ...challenge })
    const terms = { session: 2 ** 49, seen: 0, credit: 5, established: true, wallMs: 1_000_000_000_000 }
    expect(decodeTerms(encodeTerms(terms))).toEqual(terms)
    const sealed = { terms: encodeTerms(terms), proof: nonce }
    expect(decodePacket(encodeSealed('proof', sealed.terms, nonce))).toEqual({ type: 'proof', ...sealed })
  })

  const nonceField = `3a10${'00'.repeat(16)}`
  const helloWith = (fields: string) => `32${(20 + fields.length / 2).toString(16)}3001${nonceField}${fields}`
  const decodeHex = (hex: string) => decodePacket(Buffer.from(hex, 'hex'))

  test.each([
    ['field number 0', helloWith('0001')],
    ['a tag of more than 32 bits', helloWith('888080801001')],
    ['a length of more than 32 bits', helloWith('12818080801061')],
    ['a group', helloWith('7b7c')],
    ['a truncated varint', helloWith('2080808080')],
    ['a truncated string', helloWith('120561')],
    ['a string sent as a varint', helloWith('1000')],
    ['an incarnation of 2^53', helloWith('208080808080808010')],
    ['a version that would wrap to 1', helloWith('088180808010')],
    ['an unknown link kind', helloWith('3004')],
    ['a short nonce', helloWith('3a0100')],
    ['two handshake messages', `${helloWith('')}5200`],
    ['a frame number of 2^53', `09000000000000200011${'00'.repeat(8)}19${'00'.repeat(8)}20002a80808000`],
    ['a truncated body', `09010000000000000011${'00'.repeat(8)}19${'00'.repeat(8)}20002a8280800007`],
  ])('with %s are rejected', (_name, hex) => {
    expect(decodeHex(hex)).toBeNull()
  })

  test('may have unknown fields, and a frame may have any valid protobuf layout', () => {
    expect(decodeHex(helloWith('7801'))).toMatchObject({ type: 'hello', kind: 'raft' })
    expect(decodeHex('2a01070902000000000000002001')).toMatchObject({ number: 2, ping: true, body: Buffer.of(7) })
  })

  test('have their names truncated to 255 bytes', () => {
    const challenge = { node: 'n'.repeat(300), incarnation: 1, nonce: Buffer.alloc(16), wallMs: 0 }
    expect(decodePacket(encodeChallenge(challenge))).toMatchObject({ node: 'n'.repeat(255) })
  })

  test('no bytes make the decoder throw', () => {
    const random = seededRandom(3)
    const good = encodeHello({
      version: 1,
      cluster: 'c',
      node: 'n',
      incarnation: 9,
      target: 't',
      kind: 'raft',
      nonce: Buffer.alloc(16),
    })
    let none = 0
    for (let i = 0; i < 50_000; i++) {
      const bytes = i % 2 === 0 ? Buffer.from(good) : Buffer.alloc(random.below(60))
      for (let k = 0; k < 3 && bytes.length > 0; k++) bytes[random.below(bytes.length)] = random.below(256)
      if (decodePacket(bytes.subarray(0, random.below(bytes.length + 1))) === null) none++
    }
    expect(none).toBeGreaterThan(1_000)
  })
})

test.each([
  // The peer's clock, the local clock and the round trip, then the expected agreement and skew.
  [500_000, 500_000, 0, true, 0],
  [560_000, 500_000, 0, true, 60_000],
  [560_001, 500_000, 0, false, 60_001],
  [440_000, 500_000, 0, true, -60_000],
  [439_999, 500_000, 0, false, -60_001],
  // The peer may have read its clock at any time during the round trip.
  [496_000, 500_000, 5_000, true, 0],
  [435_000, 500_000, 5_000, true, -60_000],
  [434_999, 500_000, 5_000, false, -60_001],
  // Older releases send no clock.
  [0, 500_000, 0, true, 0],
  [500_000, 0, 0, true, 0],
])('clocks: %i here %i after %i ms: agree %s, ahead %i', (peerMs, wallMs, roundTripMs, agree, aheadMs) => {
  expect(compareClocks(peerMs, wallMs, roundTripMs)).toEqual({ agree, aheadMs })
})

describe('a flow', () => {
  const flow = () => new Flow(SMALL, new LinkMetrics())
  const out = (bytes: number) => ({ packet: Buffer.alloc(FRAME_HEADER_BYTES + bytes), messages: 1, queuedMs: 0 })
  const incoming = (number: number, bytes = 10, more: Partial<FramePacket> = {}): FramePacket => ({
    type: 'frame',
    number,
    ack: 0,
    credit: 0,
    ping: false,
    late: false,
    wallMs: 0,
    body: Buffer.alloc(bytes),
    ...more,
  })
  const take = (from: Flow, nowMs: number) => {
    const writes: Buffer[] = []
    from.take(writes, nowMs)
    return writes.map((packet) => frameOf(packet))
  }

  test('sends within its credit, resumes after a grant, and releases acknowledged frames', () => {
    const a = flow()
    a.attach(0, 1_500, 0)
    for (let i = 0; i < 3; i++) a.push(out(1_000))
    expect(take(a, 0).map((frame) => frame.number)).toEqual([1])
    expect(a.receive(incoming(0, 0, { ack: 1, credit: 3_000 }), 1)).toBe('nothing')
    expect(a.bufferedBytes).toBe(2_000)
    expect(take(a, 1).map((frame) => frame.number)).toEqual([2, 3])
    a.receive(incoming(0, 0, { ack: 3, credit: 3_000 }), 2)
    expect(a.bufferedBytes).toBe(0)
  })

  test('resends only the frames that the peer lacks', () => {
    const a = flow()
    a.attach(0, 10_000, 0)
    for (let i = 0; i < 4; i++) a.push(out(100))
    take(a, 0)
    a.detach()
    expect(take(a, 1)).toEqual([])
    expect(a.attach(2, 10_000, 2)).toBe(true)
    expect(take(a, 2).map((frame) => frame.number)).toEqual([3, 4])
    expect(a.attach(1, 10_000, 3)).toBe(false)
    expect(a.attach(5, 10_000, 3)).toBe(false)
  })

  test('drops duplicates, and treats gaps, exceeded credit and impossible acks as violations', () => {
    const a = flow()
    a.attach(0, 0, 0)
    expect(a.receive(incoming(1), 0)).toBe('deliver')
    expect(a.receive(incoming(1), 0)).toBe('nothing')
    expect(a.receive(incoming(3), 0)).toBe('violation')
    expect(a.receive(incoming(2, SMALL.windowBytes), 0)).toBe('violation')
    expect(a.receive(incoming(2, 1, { ack: 1 }), 0)).toBe('violation')
  })

  test('an idle link acknowledges late and at a shared step, and a busy one after the usual delay', () => {
    const a = new Flow({ ...SMALL, idleAckDelayMs: 300, idleStepMs: 250 }, new LinkMetrics())
    a.attach(0, 0, 0)
    for (let number = 1; number <= 8; number++) a.receive(incoming(number), 100)
    expect(a.wakeAtMs).toBe(500)
    a.receive(incoming(9), 110)
    expect(a.wakeAtMs).toBe(110 + SMALL.ackDelayMs)
  })

  test('acknowledges after a delay, after a quarter of the window, or on a ping', () => {
    const a = flow()
    a.attach(0, 0, 0)
    a.receive(incoming(1), 100)
    a.consumed(10, 100)
    expect(take(a, 110)).toEqual([])
    expect(a.wakeAtMs).toBe(120)
    expect(take(a, 120)).toMatchObject([{ number: 0, ack: 1, credit: SMALL.windowBytes + 10 }])
    a.receive(incoming(2, 1_024), 130)
    expect(take(a, 130)).toMatchObject([{ number: 0, ack: 2 }])
    a.receive(incoming(0, 0, { ping: true }), 140)
    expect(take(a, 140)).toHaveLength(1)
    expect(take(a, 500)).toEqual([])
  })

  test('a frame carries the acknowledgement', () => {
    const a = flow()
    a.attach(0, 10_000, 0)
    a.receive(incoming(1), 100)
    a.push(out(5))
    expect(take(a, 101)).toMatchObject([{ number: 1, ack: 1 }])
    expect(take(a, 200)).toEqual([])
  })

  test('grants no credit while the send buffer is too full for responses', () => {
    const a = flow()
    a.attach(0, 0, 0)
    a.granting = false
    a.receive(incoming(1, 500), 0)
    a.consumed(500, 0)
    expect(a.credit).toBe(SMALL.windowBytes)
    a.granting = true
    take(a, 1)
    expect(a.credit).toBe(SMALL.windowBytes + 500)
  })

  test('pings after a silence and breaks after a long one, but pings first after a local stall', () => {
    const { keepaliveMs, silenceMsMax } = SMALL
    const a = flow()
    a.attach(0, 0, 0)
    expect(a.check(keepaliveMs - 1)).toBe('fine')
    expect(a.check(keepaliveMs)).toBe('ping')
    expect(a.check(keepaliveMs + 1)).toBe('fine')
    expect(a.wakeAtMs).toBe(silenceMsMax)
    expect(a.check(silenceMsMax)).toBe('broken')
    const b = flow()
    b.attach(0, 0, 0)
    expect(b.check(60_000)).toBe('ping')
    expect(b.check(60_000 + silenceMsMax - keepaliveMs)).toBe('broken')
  })

  test('pings immediately on a restart hint, and breaks after a second without a reply', () => {
    const [alive, gone] = [flow(), flow()]
    for (const each of [alive, gone]) {
      each.attach(0, 0, 10_000)
      const writes: Buffer[] = []
      each.probe(writes, 10_000)
      expect(writes.map(frameOf)).toMatchObject([{ ping: true }])
      expect(each.wakeAtMs).toBe(11_000)
    }
    expect(gone.check(11_000)).toBe('broken')
    alive.receive(incoming(0), 10_001)
    expect(alive.check(10_001 + SMALL.keepaliveMs)).toBe('ping')
  })
})

test('small frames share a slab, and large ones get a new one', () => {
  const writer = new FrameWriter(64 * 1024)
  const put = (bytes: number) => {
    const at = writer.reserve(bytes)
    writer.slab.fill(bytes % 251, at, at + bytes)
    writer.commit(bytes, 5)
  }
  put(100)
  const slab = writer.slab
  const first = writer.seal()!
  put(200)
  put(300)
  expect(writer.openBytes).toBe(500)
  const second = writer.seal()!
  expect(writer.slab).toBe(slab)
  expect([first.packet.length, second.packet.length, second.messages]).toEqual([
    FRAME_HEADER_BYTES + 100,
    FRAME_HEADER_BYTES + 500,
    2,
  ])
  expect(first.packet.subarray(FRAME_HEADER_BYTES).every((byte) => byte === 100)).toBe(true)
  expect(writer.seal()).toBeNull()
  for (let i = 0; i < 10; i++) {
    expect(writer.fits(64 * 1024)).toBe(true)
    put(64 * 1024)
    expect(writer.fits(1)).toBe(false)
    expect(writer.seal()!.packet.length).toBe(FRAME_HEADER_BYTES + 64 * 1024)
  }
})
