/** The scrubber overwrites the pages that LMDB's file lists as free, so those lists must be exact after every commit. */
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { seededRandom } from '../../../src/base/clock.ts'
import { DataFile, type TreePage } from '../../../src/kv/engine/lmdb/data-file.ts'
import { openEnvironment } from '../../../src/kv/engine/lmdb/environment.ts'
import { MEMORY, newDirectory } from './disk-engine.ts'

const KEYS = 1_600
const BYTES = Buffer.alloc(60_000, 1)
const keyOf = (n: number) => Buffer.from(String(n).padStart(8, '0'))

/** Returns the pages that do not occur exactly once in all trees and lists of free pages together. */
function misfiledPages(file: DataFile): number[] {
  const { mainRoot, freeRoot, lastPage } = file.meta()
  const uses = new Uint8Array(lastPage + 1).fill(1, 0, 2)
  const walk = (number: number | null, visit?: (leaf: TreePage, node: number) => void): void => {
    if (number === null) return
    uses[number]!++
    const page = file.treePage(number, 0)!
    for (const node of page.nodes) {
      if (!page.isLeaf) {
        walk(file.childOf(page, node), visit)
        continue
      }
      visit?.(page, node)
      const overflow = file.overflowOf(page, node)
      if (overflow === null) continue
      const end = (overflow.tail.at + overflow.tail.bytes) / file.pageBytes
      for (let each = Math.floor(overflow.value.at / file.pageBytes); each < end; each++) uses[each]!++
    }
  }
  walk(mainRoot, (leaf, node) => walk(file.rootOf(file.valueOf(leaf, node))))
  walk(freeRoot, (leaf, node) => {
    const overflow = file.overflowOf(leaf, node)
    for (const page of file.freePages(overflow ? file.read(overflow.value) : file.valueOf(leaf, node))) uses[page]!++
  })
  const pages: number[] = []
  for (let page = 0; page <= lastPage; page++) if (uses[page] !== 1) pages.push(page)
  return pages
}

test.each([1, 2, 3])('every page is either in use or listed as free, seed %i', { timeout: 90_000 }, (seed) => {
  const random = seededRandom(seed)
  const path = newDirectory(MEMORY)
  const { environment, internal } = openEnvironment(path, { mapBytes: 256 * 1024 * 1024, families: [] })
  const file = new DataFile(join(path, 'data.mdb'))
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
