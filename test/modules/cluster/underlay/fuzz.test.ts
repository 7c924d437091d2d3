import { expect, test } from 'vitest'
import { seededRandom } from '../../../../src/base/time/clock.ts'
import type { Address } from '../../../../src/cluster/underlay/core/index.ts'
import { decodePacket, encodeHeader, encodeMessage, joinPacket } from '../../../../src/cluster/underlay/core/wire.ts'
import { RUNS_LONG_TESTS } from '../../../suite/long.ts'
import { MESSAGES } from './messages.ts'
import { SimCluster } from './sim-cluster.ts'

/** FUZZ=1000000 for the full run. */
const PACKETS = Number(process.env.FUZZ ?? (RUNS_LONG_TESTS ? 100_000 : 20_000))

const OUTSIDER = '10.9.9.9:1' as Address

/**
 * Feeds a running node datagrams and TCP frames: valid packets with flipped, truncated or added bytes, and random
 * noise. Nothing may throw, state must stay bounded, malformed packets get no reply, and the node must not be silenced.
 */
test(`${PACKETS} fuzzed packets`, () => {
  const random = seededRandom(7)
  const cluster = new SimCluster({ seed: 7, hosts: 3, start: true, swim: { membersMax: 64 } })
  expect(cluster.until(() => cluster.whole, 10_000)).not.toBeNull()
  const victim = cluster.hosts[1]!
  const { underlay } = victim
  const header = encodeHeader({
    clusterName: 'test',
    clusterId: underlay.cluster!.id,
    sender: cluster.hosts[0]!.id,
    generation: cluster.hosts[0]!.underlay.self.generation,
  })
  const messages = MESSAGES.map(([message]) => encodeMessage(message))
  let [sentMax, bytesMax, answered, fooled] = [0, 0, 0, 0]
  for (let i = 0; i < PACKETS; i++) {
    const packed = Array.from({ length: 1 + random.below(3) }, () => messages[random.below(messages.length)]!)
    const bytes = mutate(joinPacket(header, packed), header.length, random)
    const decoded = decodePacket(bytes, 1_400)
    const now = cluster.now + i / 100
    if (random.below(4) === 0) underlay.step({ type: 'request', request: i, bytes }, now)
    else underlay.step({ type: 'datagram', from: OUTSIDER, bytes }, now)
    const ready = underlay.ready()
    sentMax = Math.max(sentMax, ready.datagrams.length + ready.exchanges.length + ready.answers.length)
    for (const { to, bytes: sent } of ready.datagrams) {
      bytesMax = Math.max(bytesMax, sent.length)
      if (to === OUTSIDER && decoded === 'malformed') answered++
    }
    for (const { type } of ready.events) if (type === 'duplicate-id' || type === 'departed') fooled++
    if (i % 1_000 === 0) expect(underlay.members().length).toBeLessThan(64)
  }
  expect([answered, fooled]).toEqual([0, 0])
  expect(bytesMax).toBeLessThanOrEqual(1_400)
  expect(sentMax).toBeLessThan(64)
  const { malformed, oversized, otherVersion, foreignName, foreignCluster, unknownMessages } = underlay.counters
  for (const count of [malformed, oversized, otherVersion, foreignName, foreignCluster, unknownMessages]) {
    expect(count).toBeGreaterThan(0)
  }
  expect(underlay.gossipQueued).toBeLessThan(64 * 3)
})

function mutate(bytes: Uint8Array, headerBytes: number, random: ReturnType<typeof seededRandom>): Uint8Array {
  const kind = random.below(8)
  if (kind === 0) return Uint8Array.from({ length: random.below(1_500) }, () => random.below(256))
  if (kind === 1) return bytes.slice(0, random.below(bytes.length))
  if (kind === 2) return joinPacket(bytes, [Uint8Array.from({ length: random.below(1_400) }, () => random.below(256))])
  // Usually leave the header intact, so that the packet is accepted as from our cluster.
  const from = kind === 3 ? 0 : headerBytes
  for (let flips = random.below(4); flips > 0; flips--) {
    bytes[from + random.below(bytes.length - from)] = random.below(256)
  }
  return bytes
}
