import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { LwwMap } from '../../../src/cluster/overlay/core/lww-map.ts'
import { sourceIdOf } from '../../../src/cluster/overlay/core/peer-state.ts'
import { decodeMetadata, encodeMetadata } from '../../../src/cluster/overlay/metadata.ts'
import { digestOf } from '../../../src/cluster/underlay/core/bootstrap.ts'
import type { Address, ClusterId } from '../../../src/cluster/underlay/index.ts'
import { FrameReader, frameOf } from '../../../src/cluster/underlay/shell/frames.ts'
import { Keyring } from '../../../src/cluster/underlay/shell/keyring.ts'
import { type SavedState, StateFile } from '../../../src/cluster/underlay/shell/state-file.ts'
import type { NodeId } from '../../../src/domain/ids.ts'
import { expectFrozen, frozen } from '../../support/formats.ts'

// The message formats of both layers are frozen in their own wire tests.

const keyring = await Keyring.derive(['secret'])
/** The nonce is random, so only decryption can be compared. */
frozen<Uint8Array>(
  'an encrypted packet',
  { encode: null, decode: (sealed) => keyring.open(sealed, 'datagram') },
  { sealed: [Buffer.from('packet'), '81cc7bc9c7b241d5f1ab0ea400e99b3378e1a515ef2a6782c6c81af37f0b9e42955f5d'] },
)
frozen<Uint8Array>(
  'a frame on TCP',
  { encode: frameOf, decode: (frame) => new FrameReader(100).push(Buffer.from(frame)) },
  { frame: [Buffer.from('packet'), '000000067061636b6574'] },
)
frozen(
  'the metadata of an agent member',
  { encode: encodeMetadata, decode: decodeMetadata },
  {
    metadata: [new Map([['zone', 'é']]), '047a6f6e6502c3a9'],
  },
)

test('hashes match those of other releases', () => {
  const hints = new LwwMap(1_000)
  hints.merge({ key: 'k', value: Buffer.from('v'), timestamp: 5 * 1_024, by: 'h1' as NodeId, ttlMs: 64 }, 5)
  const sums = [...hints.sum, hints.sums.findIndex((sum) => sum !== 0)]
  expect([sourceIdOf('h1' as NodeId, 7), digestOf(['h2', 'h1'] as NodeId[]), ...sums]).toEqual([
    137447242907683, 699883368, 2924286594, 667218364, 252,
  ])
})

test('the membership state file', () => {
  const directory = mkdtempSync(join(tmpdir(), 'flockmq-formats-'))
  const path = join(directory, 'cluster.json')
  const state: SavedState = {
    clusterName: 'flock',
    incarnation: 300,
    left: false,
    peers: ['10.0.0.1:7946' as Address],
    cluster: { id: 'c1' as ClusterId, formedAtMs: 1_000, lonely: true, founding: true },
  }
  const format = {
    encode: (value: SavedState) => {
      new StateFile(path).writeNow(value)
      return readFileSync(path)
    },
    decode: () => new StateFile(path).read(),
  }
  const text = `{
  "format": 1,
  "clusterName": "flock",
  "incarnation": 300,
  "cluster": {
    "id": "c1",
    "formedAtMs": 1000,
    "lonely": true,
    "founding": true
  },
  "peers": [
    "10.0.0.1:7946"
  ],
  "left": false
}
`
  expectFrozen(state, text, format)
  rmSync(directory, { recursive: true })
})
