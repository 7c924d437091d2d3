/** The scrubber overwrites the pages that LMDB's file lists as free, so those lists must be exact after every commit. */
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { seededRandom } from '../../../../src/base/time/clock.ts'
import { openEnvironment } from '../../../../src/kv/engine/lmdb/environment.ts'
import { PageFile } from '../../../../src/kv/engine/lmdb/page-file.ts'
import { PageSource } from '../../../../src/kv/engine/lmdb/page-source.ts'
import {
  everyFreePage,
  readMetas,
  readRows,
  readSound,
  readTrees,
  rootSlot,
} from '../../../../src/kv/engine/lmdb/state.ts'
import { walk } from '../../../../src/kv/engine/lmdb/walk.ts'
import { fewerInCi } from '../../../suite/long.ts'
import { MEMORY, newDirectory } from './disk-engine.ts'

const KEYS = 1_600
const BYTES = Buffer.alloc(60_000, 1)
const keyOf = (n: number) => Buffer.from(String(n).padStart(8, '0'))

/** Returns the pages that do not occur exactly once in all trees and lists of free pages together. */
function misfiledPages(file: PageFile): number[] {
  const meta = readMetas(file)[0]!
  const { lastPage } = meta
  const source = new PageSource(file, meta)
  const uses = new Uint8Array(lastPage + 1).fill(1, 0, 2)
  for (const tree of [meta.main, meta.free, ...readTrees(file, meta).values()]) {
    for (const { page, slot, nodes } of walk(rootSlot(meta, tree), (each) => readSound(source, meta, tree, each))) {
      uses[slot.number]!++
      for (const node of nodes.filter((each) => page.isLeaf && page.hasOverflow(each))) {
        const { first, pages } = page.overflowOf(node)
        for (let each = first; each < first + pages; each++) uses[each]!++
      }
    }
  }
  for (const [, list] of readRows(file, meta, meta.free).rows)
    everyFreePage(list, file.wordBytes, meta, (page) => ++uses[page]! > 0)
  const pages: number[] = []
  for (let page = 0; page <= lastPage; page++) if (uses[page] !== 1) pages.push(page)
  return pages
}

test.each(fewerInCi([1, 2, 3]))('every page is either in use or listed as free, seed %i', (seed) => {
  const random = seededRandom(seed)
  const path = newDirectory(MEMORY)
  const { environment, internal } = openEnvironment(path, { mapBytes: 256 * 1024 * 1024, families: [] })
  const file = new PageFile(join(path, 'data.mdb'))
  onTestFinished(() => environment.close().then(() => file.close()))
  const put = (n: number, bytesMax: number) =>
    void internal.putSync(keyOf(n), BYTES.subarray(0, 2_500 + random.below(bytesMax)))
  environment.transactionSync(() => {
    for (let n = 0; n < KEYS; n++) put(n, 9_000)
  })
  // LMDB spreads a long list over the records of several earlier transactions.
  for (let count = 0; count < 20; count++) environment.transactionSync(() => put(0, 1))
  environment.transactionSync(() => {
    for (let n = 0; n < KEYS; n += 2) internal.removeSync(keyOf(n))
  })
  for (let count = 0; count < 300; count++) {
    // A value that is replaced or deleted in its own transaction returns its pages directly to LMDB's list in memory.
    environment.transactionSync(() => {
      const n = random.below(KEYS)
      put(n, random.below(3) === 0 ? 50_000 : 9_000)
      if (random.below(2) === 0) internal.removeSync(keyOf(n))
      else put(n, 9_000)
    })
    expect(misfiledPages(file), `after transaction ${count}`).toEqual([])
  }
})
