import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, test } from 'vitest'
import type { SavedState } from '../../../src/cluster/underlay/shell/state-file.ts'
import { emptyRecord, readRecord, writeRecord } from '../../../src/data-dir/node-record.ts'
import { confirm, type DamageReport, decided, hasTurn, type RepairView } from '../../../src/data-dir/repair-plan.ts'
import { deleteReplaced, replacedStores, setAside, witnessStores } from '../../../src/data-dir/set-aside.ts'
import { membershipFile, restoreSmallFiles } from '../../../src/data-dir/small-files.ts'
import { mayResume } from '../../../src/node/repair/rollback.ts'

let data: string
beforeEach(() => {
  data = mkdtempSync(join(tmpdir(), 'flockmq-repair-'))
})
afterEach(() => rmSync(data, { recursive: true }))

function viewOf(voters: string, peers: Record<string, DamageReport | null>): RepairView {
  const replicas = [...voters].map((store, i) => ({ store, replica: i + 1, role: 'voter' as const }))
  return {
    self: 'b',
    isRegistered: true,
    ranges: [{ id: 'r', replicas }],
    leaderless: [],
    peers: new Map(Object.entries(peers)),
  }
}

const DAMAGED: DamageReport = { step: 'ready', ranges: ['r'] }

test.each([
  ['abc', { a: null, c: null }, null],
  ['abc', { a: DAMAGED, c: null }, null],
  ['abc', { a: DAMAGED, c: DAMAGED }, 'r has no undamaged voter on another node'],
  ['abc', { a: null }, 'r has no quorum without this node'],
  ['ab', { a: null }, 'r has no quorum without this node'],
  ['b', { a: null }, 'r has no quorum without this node'],
])('with the voters %s and the peers %j, the obstacle is %s', (voters, peers, obstacle) => {
  expect(confirm(viewOf(voters, peers))).toEqual(obstacle ?? { node: 'b' })
})

test('nothing is confirmed for a node that the cluster has not registered, or while a range has no leader', () => {
  const view = viewOf('abc', { a: null, c: null })
  expect(confirm({ ...view, isRegistered: false })).toBe('this node has not rejoined yet')
  expect(confirm({ ...view, leaderless: ['other'] })).toBe('other has no leader')
})

const WAITS = { forgotten: 3, consents: [], hasResumed: false }
const RESUMED = { consents: ['b/1'], hasResumed: true }
const UNAWARE = { consents: ['b/1'], hasResumed: false }

test.each([
  ['it is the only storage node', [], true],
  ['all wait', [WAITS, WAITS], true],
  ['one has already resumed', [RESUMED, WAITS], true],
  ['the third has no newer data', [WAITS, UNAWARE], true],
  ['the third is down, or has newer data', [WAITS, null], false],
  ['the others resumed with an earlier process', [RESUMED, { ...RESUMED, consents: ['b/0'] }], false],
  ['it alone was rolled back', [UNAWARE, UNAWARE], false],
  ['it is one of two', [UNAWARE], false],
])('whether an old copy may be used if %s', (_name, others, expected) => {
  expect(mayResume('b/1', others)).toBe(expected)
})

test('damaged nodes take turns, and a blocked one delays no other', () => {
  const turn = (id: string, step: DamageReport['step']) => hasTurn(viewOf('abc', { [id]: { step, ranges: [] } }))
  expect([turn('a', 'ready'), turn('c', 'retiring')]).toEqual([false, false])
  expect([turn('c', 'ready'), turn('a', 'blocked')]).toEqual([true, true])
})

test.each([false, true])('the first, the last and a witness store are kept (link: %s)', async (isLink) => {
  mkdirSync(join(data, isLink ? 'elsewhere' : 'store'))
  if (isLink) symlinkSync(join(data, 'elsewhere'), join(data, 'store'))
  for (const text of ['first', 'witness', 'third', 'last']) {
    writeFileSync(join(data, 'store/file'), text)
    await setAside(data, { identity: '{"hostId":"b"}', isWitness: text === 'witness' }, decided('b'))
  }
  const kept = (kind: 'replaced' | 'witness') =>
    (kind === 'witness' ? witnessStores(data) : replacedStores(data, 'b')).map((path) =>
      readFileSync(join(path, 'store/file'), 'utf8'),
    )
  expect(kept('replaced')).toEqual(['first', 'last'])
  expect(readdirSync(join(data, 'store'))).toEqual(isLink ? ['damaged'] : [])
  expect(existsSync(join(data, 'damaged'))).toBe(!isLink)
  await deleteReplaced(data, decided('another node'))
  expect(kept('replaced')).toEqual(['first', 'last'])
  await deleteReplaced(data, decided('b'))
  expect([kept('replaced'), kept('witness')]).toEqual([[], ['witness']])
})

/** Flips a bit in each byte of a file in turn. */
function* flips(name: string): Generator<void> {
  const bytes = readFileSync(join(data, name))
  for (let at = 0; at < bytes.length; at++) {
    writeFileSync(
      join(data, name),
      bytes.map((byte, i) => (i === at ? byte ^ 1 : byte)),
    )
    yield
  }
}

test('a node record with a flipped bit is not believed', async () => {
  await writeRecord(data, emptyRecord())
  expect(readRecord(data)).toEqual(emptyRecord())
  for (const _ of flips('node.json')) expect(readRecord(data)).toBeNull()
})

test('no flipped bit in cluster.json changes the cluster, lowers the incarnation or adds an address', () => {
  const cluster = { id: 'c1', formedAtMs: 5, lonely: false, founding: false }
  const membership = {
    clusterName: 'x',
    incarnation: 13,
    cluster,
    peers: ['127.0.0.1:7001'],
    left: false,
  } as unknown as SavedState
  membershipFile(data).writeNow(membership)
  for (const _ of flips('cluster.json')) {
    restoreSmallFiles(data, { ...emptyRecord(), membership })
    const state = membershipFile(data).read()!
    expect({ ...state, incarnation: Math.min(13, state.incarnation) }).toEqual(membership)
  }
})
