import { Buffer } from 'node:buffer'
import { describe, expect, test } from 'vitest'
import type { NodeId } from '../../../../src/domain/ids.ts'
import { Acceptor } from '../../../../src/rpc/link/core/acceptor.ts'
import type { Authenticator } from '../../../../src/rpc/link/core/handshake.ts'
import { transcript } from '../../../../src/rpc/link/core/handshake.ts'
import { Initiator } from '../../../../src/rpc/link/core/initiator.ts'
import { LinkMetrics } from '../../../../src/rpc/link/core/metrics.ts'
import { FRAME_HEADER_BYTES } from '../../../../src/rpc/link/core/packet.ts'
import { packetCodec } from '../../../../src/rpc/link/packet-codec.ts'
import { World } from '../../../simulation/simulator/world.ts'
import { SMALL, secretOf } from './sim-links.ts'

const world = new World({ seed: 1 })
const honest = secretOf(world, 'secret')

function initiator(authenticator: Authenticator = honest, incarnation = 1): Initiator {
  return new Initiator({
    codec: packetCodec,
    ...SMALL,
    cluster: 'c',
    node: 'a' as NodeId,
    incarnation,
    peer: 'b' as NodeId,
    kind: 'bulk',
    random: world.random,
    authenticator,
    meters: new LinkMetrics(),
  })
}

function acceptor(authenticator: Authenticator = honest, incarnation = 1): Acceptor {
  const meters = new LinkMetrics()
  return new Acceptor({
    codec: packetCodec,
    links: { raft: SMALL, deliveries: SMALL, bulk: SMALL },
    meters: { raft: meters, deliveries: meters, bulk: meters },
    cluster: 'c',
    node: 'b' as NodeId,
    incarnation,
    authenticator,
    unauthenticatedMax: 10,
    sessionsMax: 10,
  })
}

const frame = () => ({ packet: Buffer.alloc(FRAME_HEADER_BYTES + 1), messages: 1, queuedMs: 0 })

/** Exchanges packets until both sides are idle, and returns the initiator's packets and effects. */
function runHandshake(a: Initiator, b: Acceptor, connection = 1, [aMs, bMs] = [0, 0]) {
  const sentPackets: Buffer[] = []
  const lost: string[] = []
  const clocks: number[] = []
  let bodies = 0
  let dialled = 0
  const drain = () => {
    const ready = a.ready()
    if (ready.lost !== null) lost.push(ready.lost.reason)
    if (ready.clock !== null) clocks.push(ready.clock.aheadMs)
    if (ready.dial !== null) dialled = ready.dial
    return ready.writes.map((bytes) => Buffer.from(bytes))
  }
  a.step({ type: 'frame', frame: frame() }, 0, aMs)
  a.step({ type: 'hint' }, 0, aMs)
  drain()
  a.step({ type: 'connected', connection: dialled }, 0, aMs)
  b.step({ type: 'accepted', connection }, 0, bMs)
  let out = drain()
  while (out.length > 0) {
    const back: Buffer[] = []
    for (const bytes of out) {
      sentPackets.push(bytes)
      b.step({ type: 'packet', connection, bytes }, 0, bMs)
      const ready = b.ready()
      clocks.push(...ready.clocks.map(({ verdict }) => verdict.aheadMs))
      bodies += ready.bodies.length
      back.push(
        ...ready.writes.filter((write) => write.connection === connection).map(({ bytes }) => Buffer.from(bytes)),
      )
    }
    for (const bytes of back) a.step({ type: 'packet', connection: dialled, bytes }, 0, aMs)
    out = drain()
  }
  return { sentPackets, bodies, lost, dialled, clocks }
}

describe('a handshake', () => {
  test('opens, and carries frames', () => {
    const a = initiator()
    expect(runHandshake(a, acceptor()).bodies).toBe(1)
    expect(a.state).toBe('open')
  })

  test('is followed by a ping after a hint that the peer has restarted', () => {
    const a = initiator()
    runHandshake(a, acceptor())
    a.step({ type: 'hint' }, 0)
    expect(a.ready().writes.map((bytes) => packetCodec.decodePacket(bytes))).toMatchObject([
      { type: 'frame', ping: true },
    ])
  })

  test('succeeds despite many silent connections, by evicting the oldest', () => {
    const b = acceptor()
    const hangUps: number[] = []
    for (let connection = 1; connection <= 15; connection++) {
      b.step({ type: 'accepted', connection }, 0)
      hangUps.push(...b.ready().hangUps)
    }
    expect(hangUps).toEqual([1, 2, 3, 4, 5])
    expect(runHandshake(initiator(), b, 16).bodies).toBe(1)
  })

  test.each([
    [1_000_000, 1_060_000, 'open', [-60_000, 60_000]],
    [1_000_000, 1_060_001, 'waiting', [-60_001, 60_001]],
    [1_060_001, 1_000_000, 'waiting', [60_001, -60_001]],
    // One side runs an older release and sends no clock.
    [1_000_000, 0, 'open', [0, 0]],
    [0, 1_000_000, 'open', [0, 0]],
  ])('compares clocks: %i and %i', (aMs, bMs, state, clocks) => {
    const a = initiator()
    expect(runHandshake(a, acceptor(), 1, [aMs, bMs])).toMatchObject({ bodies: state === 'open' ? 1 : 0, clocks })
    expect(a.state).toBe(state)
  })

  test('cannot be replayed', () => {
    const b = acceptor()
    const { sentPackets } = runHandshake(initiator(), b)
    b.step({ type: 'accepted', connection: 2 }, 0)
    b.ready()
    const answers: string[] = []
    for (const bytes of sentPackets) {
      b.step({ type: 'packet', connection: 2, bytes }, 0)
      const ready = b.ready()
      expect(ready.bodies).toEqual([])
      for (const write of ready.writes) {
        const packet = packetCodec.decodePacket(Buffer.from(write.bytes))
        answers.push(packet?.type === 'refusal' ? packet.reason : packet!.type)
      }
    }
    expect(answers).toEqual(['challenge', 'not-authenticated'])
  })

  test('also authenticates the acceptor', () => {
    const liar = { nonce: honest.nonce, prove: () => Buffer.alloc(32), verify: () => true }
    const a = initiator()
    expect(runHandshake(a, acceptor(liar)).bodies).toBe(0)
    expect(a.state).toBe('refused')
  })

  test('an unauthenticated claim of a new incarnation discards nothing', () => {
    const a = initiator()
    const next = (b: Acceptor) => {
      const result = runHandshake(a, b)
      a.step({ type: 'closed', connection: result.dialled }, 0)
      return { ...result, state: a.state }
    }
    const liar = { nonce: honest.nonce, prove: () => Buffer.alloc(32), verify: () => true }
    expect(next(acceptor()).bodies).toBe(1)
    expect(next(acceptor(liar, 2))).toMatchObject({ lost: [], bodies: 0, state: 'refused' })
    expect(next(acceptor(honest, 2)).lost).toEqual(['incarnation-gone'])
    // The older incarnation is refused from now on.
    expect(next(acceptor(honest, 1))).toMatchObject({ lost: [], bodies: 0, state: 'refused' })
  })

  test('the proof covers the role, hello, challenge and terms', () => {
    const [x, y, z, other] = ['x', 'y', 'z', 'other'].map((text) => Buffer.from(text)) as [
      Buffer,
      Buffer,
      Buffer,
      Buffer,
    ]
    const all = [
      transcript('initiator', x, y, z),
      transcript('acceptor', x, y, z),
      transcript('initiator', other, y, z),
      transcript('initiator', x, other, z),
      transcript('initiator', x, y, other),
      transcript('initiator', Buffer.concat([x, y]), Buffer.alloc(0), z),
    ].map((bytes) => bytes.toString('hex'))
    expect(new Set(all).size).toBe(all.length)
  })
})
