import { deepEqual } from 'node:assert/strict'
import * as fc from 'fast-check'
import { describe, test } from 'vitest'
import { encodePacket } from '../../../../src/mqtt/codec/index.ts'
import { packets, SIDES } from './arbitraries.ts'
import { decodeFrame } from './bytes.ts'
import { encodeForwarded, forPeer, peerDecode, peerEncode, toPeer } from './peer.ts'

/** Compares the codec with `mqtt-packet`, an independent implementation. */
describe.each(SIDES)('MQTT level %i %s', (version, direction) => {
  const comparable = packets(version, direction)
    .map(forPeer)
    .filter((packet) => packet !== null)
    // `mqtt-packet` requires a topic even if an alias replaces it.
    .filter((packet) => packet.type !== 'publish' || packet.topic !== '')

  test('mqtt-packet decodes what we encode', async () => {
    await fc.assert(
      fc.property(comparable, (packet) => {
        const read = peerDecode(encodePacket(packet, version), version)
        deepEqual(read, withoutEmptyProperties(toPeer(packet, version)))
      }),
      { numRuns: 500 },
    )
  })

  test('we decode what mqtt-packet encodes', async () => {
    await fc.assert(
      fc.property(comparable, (packet) => {
        const frame = peerEncode(packet, version)
        const read = decodeFrame(frame, version, direction)
        if (read.type === 'connect' && read.will !== null) {
          // `mqtt-packet` writes properties in a different order.
          deepEqual(read.will.rawProperties.length, encodeForwarded(read.will.properties).length)
          read.will.rawProperties = encodeForwarded(read.will.properties)
        }
        deepEqual(read, packet)
      }),
      { numRuns: 500 },
    )
  })
})

/** `mqtt-packet` omits an empty property list. */
function withoutEmptyProperties(packet: object): object {
  const bag = { ...packet } as Record<string, unknown>
  if (bag.properties !== undefined && Object.keys(bag.properties as object).length === 0) delete bag.properties
  if (bag.will !== undefined) bag.will = withoutEmptyProperties(bag.will as object)
  return bag
}
