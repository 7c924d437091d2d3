import { expect, test } from 'vitest'
import { damagedRecord } from '../../../../src/kv/engine/damage.ts'
import { HOLES_KEY, Holes } from '../../../../src/kv/engine/disk/holes.ts'
import { DELETIONS_KEY, decodeDeletions, encodeDeletions } from '../../../../src/kv/engine/lmdb/deletions.ts'
import { SCRUBBED_KEY } from '../../../../src/kv/engine/lmdb/layout.ts'
import { SCRUB_DUE_KEY } from '../../../../src/kv/engine/lmdb/scrubber.ts'
import { CHECKSUM_KEY, internalChecksum, readMetas } from '../../../../src/kv/engine/lmdb/state.ts'
import { frozen } from '../../../support/formats.ts'

frozen(
  "LMDB's pending deletions",
  { encode: encodeDeletions, decode: decodeDeletions },
  { one: [[{ family: 7, start: Buffer.from('a'), end: Buffer.from('bc') }], '07 01000000 02000000 61 6263'] },
)

test("the names of LMDB's internal keys are unchanged", () => {
  expect([DELETIONS_KEY, SCRUB_DUE_KEY, SCRUBBED_KEY].map(String)).toEqual(['deletions', 'scrub-due', 'scrubbed'])
})

function decodeMeta(page: Uint8Array) {
  const read = (at: number, bytes: Buffer) => bytes.fill(0, at === 0 ? Buffer.from(page).copy(bytes) : 0)
  const readPage = () => expect.fail('Only the meta pages are read')
  const metas = [8, 4].flatMap((wordBytes) => readMetas({ wordBytes, verified: new Set(), read, readPage }))
  return metas.map(({ free, main, lastPage, transaction }) => ({
    freeRoot: free.root,
    mainRoot: main.root,
    lastPage,
    transaction,
  }))
}

const META = [{ freeRoot: 0x3f, mainRoot: -1, lastPage: 0x41, transaction: 0x0d }]

/** Returns a meta page whose words have this many bytes. */
function metaPage(wordBytes: number): string {
  const word = (low: string) => low.padEnd(2 * wordBytes, '0')
  const zeros = (words: number) => word('').repeat(words)
  const header = `${zeros(2)} 0000 0800 00000000 | dec0efbe 02000000 ${zeros(2)}`
  const trees = `00100000 08000100 ${zeros(4)} ${word('3f')} | 00000000 00000000 ${zeros(4)} ${'ff'.repeat(wordBytes)}`
  return `${header} | ${trees} | ${word('41')} ${word('0d')}`
}

frozen(
  "LMDB's meta page",
  { encode: null, decode: decodeMeta },
  { '64 bits': [META, metaPage(8)], '32 bits': [META, metaPage(4)] },
)

test('the records about damage keep their bytes', () => {
  const stored =
    '{"holes":[{"family":"retain","reason":"why","key":"aw==","start":"aw==","end":"awA="}],"sources":["file"]}'
  const holes = new Holes()
  holes.add(damagedRecord('retain', Buffer.from('k'), 'why'), 'file')
  expect([HOLES_KEY, holes.encode(), CHECKSUM_KEY].map(String)).toEqual(['holes', stored, 'checksum'])
  expect(new Holes(Buffer.from(stored)).list).toEqual(holes.list)
  expect(internalChecksum(7, [[Buffer.from('number'), Buffer.of(1)]]).toString('hex')).toBe(
    '000000000000000700000000c995dae9',
  )
})
