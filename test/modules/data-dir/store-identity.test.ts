import { randomUUID } from 'node:crypto'
import { existsSync, mkdirSync, mkdtempSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, test } from 'vitest'
import { ordinaryPaths } from '../../../src/base/text/pinned-paths.ts'
import { readFormat } from '../../../src/data-dir/data-dir.ts'
import { emptyRecord, writeRecord } from '../../../src/data-dir/node-record.ts'
import { isExchanged, PinnedDirectory } from '../../../src/data-dir/pinned-directory.ts'
import { type Claims, disagreement } from '../../../src/data-dir/store-identity.ts'

let root: string
beforeEach(() => {
  root = mkdtempSync(join(tmpdir(), 'flockmq-identity-'))
})
afterEach(() => rmSync(root, { recursive: true }))

const [OWN, OTHER] = ['11111111-1111-4111-8111-111111111111', '22222222-2222-4222-8222-222222222222']
const AGREED: Claims = { node: 'a', cluster: OWN, recorded: 'a', store: { node: 'a', cluster: OWN, number: 0 } }
const OF_B = { node: 'b', cluster: OWN, number: 0 }

/** The nodes that the database names, or null if it cannot be read. */
type Row = [name: string, claims: Partial<Claims>, nodes: string | null, reason: RegExp | null]

test.each<Row>([
  ['all files agree', {}, 'abc', null],
  ['an earlier release wrote the directory', { recorded: null, store: null }, 'abc', null],
  ['the database is new', { store: null }, '', null],
  ['the directory was copied over that of a node of another cluster', { recorded: 'b', store: OF_B }, 'a', null],
  ['only node.json is foreign', { recorded: 'b' }, null, null],
  ['the directory was copied over that of a peer', { recorded: 'b', store: OF_B }, 'abc', /belongs to node b/],
  ['the copied database cannot be read', { recorded: 'b', store: OF_B }, null, /belongs to node b/],
  ['the store is that of a peer', { store: OF_B }, 'abc', /belongs to node b/],
  ['the store is that of an earlier release elsewhere', { store: null }, 'xyz', /belongs to another node/],
  ['only the database was exchanged', {}, 'xyz', /belongs to another node/],
  ['the small files are those of two peers', { recorded: 'b', store: null }, 'abc', /node.json names node b/],
  ['cluster.json is that of another cluster', { cluster: OTHER }, 'a', /names cluster 2.* belongs to cluster 1/],
  ['a bit of the cluster id is flipped', { cluster: OWN.replace('1', '3') }, 'a', null],
])('the identity of a store if %s', (_name, claims, nodes, reason) => {
  const stored = nodes === null ? null : { nodes: new Set(nodes), cluster: OWN }
  expect(disagreement({ ...AGREED, ...claims }, stored)).toEqual(reason && expect.stringMatching(reason))
})

test('a node that crashed after it gave up its own cluster is in the one that it joined', () => {
  expect(disagreement({ ...AGREED, cluster: OTHER }, { nodes: new Set(), cluster: null })).toBeNull()
})

test('node.json restores a damaged node id, but never replaces a valid one', async () => {
  const textOf = (hostId: string) => JSON.stringify({ format: 1, hostId })
  await writeRecord(root, { ...emptyRecord(), identity: textOf(OWN) })
  const other = randomUUID()
  const ids = [OWN.replace('1', '3'), 'x', other].map((id) => {
    writeFileSync(join(root, 'flockmq.json'), textOf(id))
    return readFormat(root)
  })
  expect(ids).toEqual([OWN, OWN, other])
})

test.runIf(process.platform === 'linux')('a write never reaches a directory that has replaced a pinned one', () => {
  const path = join(root, 'data')
  mkdirSync(path)
  const pinned = new PinnedDirectory(path)
  expect([isExchanged(pinned.path), ordinaryPaths(`"${pinned.path}/file"`)]).toEqual([false, `"${path}/file"`])
  renameSync(path, join(root, 'hidden'))
  mkdirSync(path)
  writeFileSync(join(pinned.path, 'file'), '')
  expect([existsSync(join(path, 'file')), existsSync(join(root, 'hidden/file'))]).toEqual([false, true])
  expect(isExchanged(pinned.path)).toBe(true)
  pinned.close()
})
