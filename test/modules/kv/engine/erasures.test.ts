import { expect, test } from 'vitest'
import type { Write } from '../../../../src/kv/engine/engine.ts'
import { Erasures, type FamilySpan } from '../../../../src/kv/engine/rocksdb/erasures.ts'
import type { File } from '../../../../src/kv/engine/rocksdb/manifest.ts'
import { findOverlaps } from '../../../../src/kv/engine/rocksdb/overlaps.ts'
import { World } from '../../../simulation/simulator/world.ts'

const MIB = 1024 * 1024
const span = (start: string, end: string) => ({ start: Buffer.from(start), end: Buffer.from(end) })
const latin1 = (bytes: Uint8Array) => Buffer.from(bytes).toString('latin1')

function setUp({
  rows = [] as Uint8Array[],
  isEmpty = false,
  written = Promise.resolve(),
  collectShared = async () => true,
} = {}) {
  const world = new World({ seed: 1 })
  const removed: Uint8Array[] = []
  const erasures = new Erasures({
    clock: world.clock,
    rows,
    collectShared,
    isEmpty: () => isEmpty,
    fileBytes: () => 100_000 * MIB,
    remove: (keys) => written.then(() => void removed.push(...keys)),
  })
  const record = (...writes: Write[]) =>
    erasures.record({ writes: writes.map((write) => ({ family: 'stream', write })), sync: false })
  const run = async (succeeds: boolean) => {
    let taken: FamilySpan[] = []
    await erasures.run(async (spans) => {
      taken = spans
      return succeeds
    })
    return taken.map(({ family, start, end }) => `${family} ${latin1(start)}-${latin1(end)}`)
  }
  return { world, erasures, removed, record, run, isDue: () => erasures.isDue(42 * MIB, false) }
}

test('adjacent spans share a record, whose bytes are frozen, and which stays until a pass succeeds', async () => {
  const { record } = setUp()
  record({ type: 'deleteRange', ...span('a', 'b') })
  const rows = record({ type: 'deleteRange', ...span('b', 'c') })!.flatMap(({ key, value }) => [key, value])
  expect(rows.map((row) => Buffer.from(row).toString('hex'))).toEqual(['65726173650000000000000001', '07000000016163'])

  const restarted = setUp({ rows })
  await restarted.world.run(5_000)
  expect(await restarted.run(false)).toEqual(['stream a-c'])
  expect([restarted.isDue(), restarted.removed]).toEqual([true, []])
  expect(await restarted.run(true)).toEqual(['stream a-c'])
  expect([restarted.isDue(), restarted.removed]).toEqual([false, [rows[0]]])
})

test('a pass waits for the batches that recorded its spans, and does not start if they fail', async () => {
  for (const fails of [false, true]) {
    let settle = () => {}
    const written = new Promise<void>((resolve, reject) => (settle = fails ? reject : resolve))
    const { world, erasures, record } = setUp({ written })
    record({ type: 'deleteRange', ...span('a', 'b') })
    let passes = 0
    const ran = erasures.run(async () => ++passes > 0)
    await world.run(1_000)
    expect(passes).toBe(0)
    settle()
    await ran
    expect(passes).toBe(fails ? 0 : 1)
  }
})

test('clearing keys that were never written costs no pass', () => {
  const { record } = setUp({ isEmpty: true })
  const clear: Write = { type: 'deleteRange', ...span('a', 'c') }
  const put: Write = { type: 'put', key: Buffer.from('b'), value: Buffer.from('b') }
  expect(record(clear, put)).toBeUndefined()
  expect(record(put, clear)).toHaveLength(1)
})

test('a stream at its limit gets a pass once an hour, and one that shrinks gets it immediately', async () => {
  const { world, erasures, record, run, isDue } = setUp()
  const expire = () => record({ type: 'deleteRange', ...span('a', 'b'), expiredBytes: 64 * MIB })
  for (let minute = 0; minute < 60; minute++) {
    erasures.onWritten('stream', 64 * MIB)
    expire()
    expect(isDue()).toBe(false)
    await world.run(60_000)
  }
  expect(isDue()).toBe(true)
  await run(true)
  expire()
  expect(isDue()).toBe(true)
})

const inInbox = (name: string) => {
  const write: Write = { type: 'deleteRange', ...span(name, name), erases: span(name, `${name}~`) }
  return { writes: [{ family: 'inbox' as const, write }], sync: false }
}

test('a hundred deleted tenants share two rewrites of a family, which do not delay a purge', async () => {
  const { world, erasures, record, run, isDue } = setUp()
  const passes: string[] = []
  for (let second = 0; second < 300; second++) {
    if (second < 100) erasures.record(inInbox(`t${100 + second}`))
    if (second === 50) record({ type: 'deleteRange', ...span('a', 'b') })
    await world.run(1_000)
    await erasures.release()
    if (isDue()) passes.push(`${second + 1} s: ${await run(true)}`)
  }
  expect(passes).toEqual(['30 s: inbox t100-t129~', '55 s: stream a-b', '150 s: inbox t130-t199~'])
})

test('a rewrite is repeated after a restart, a failed collection and a failed pass', async () => {
  const rows = setUp()
    .erasures.record(inInbox('t'))!
    .flatMap(({ key, value }) => [key, value])
  let collections = 0
  const { world, erasures, removed, run, isDue } = setUp({ rows, collectShared: async () => ++collections > 1 })
  const passes: string[][] = []
  for (const succeeds of [true, false, true, true]) {
    await world.run(120_000)
    await erasures.release()
    passes.push(isDue() ? await run(succeeds) : [])
  }
  expect(passes).toEqual([[], ['inbox t-t~'], ['inbox t-t~'], []])
  expect(removed).toEqual([rows[0]])
})

test('no family is rewritten until the cluster has deleted a tenant', async () => {
  const { world, erasures, isDue } = setUp()
  erasures.record(inInbox('t'))
  await world.run(3_600_000)
  for (const isRequired of [false, true]) {
    erasures.isRewriteRequired = () => isRequired
    await erasures.release()
    expect(isDue()).toBe(isRequired)
  }
})

test('clearing a replica erases it if it held payloads, and an ordinary deletion does not', () => {
  const write: Write = { type: 'deleteRange', ...span('a', 'c') }
  const erases = (family: 'inbox' | 'dist', write: Write, isEmpty = false) =>
    setUp({ isEmpty }).erasures.record({ writes: [{ family, write }], sync: false }) !== undefined
  const clear: Write = { ...write, clearsReplica: true }
  expect(erases('inbox', clear)).toBe(true)
  expect([erases('inbox', write), erases('dist', clear), erases('inbox', clear, true)]).toEqual([false, false, false])
})

/** `keys` ends with ")" if the last key is exclusive. */
const file = (level: number, keys: string, firstSequence = 1): File => ({
  level,
  bytes: 1,
  firstKey: Buffer.from(keys[0]!),
  lastKey: Buffer.from(keys[1]!),
  endsBeforeLastKey: keys[2] === ')',
  firstSequence,
})

test.each([
  ['one level', [file(6, 'af'), file(6, 'gz')], []],
  ['a file above another', [file(5, 'eg'), file(6, 'az')], ['e']],
  ['two files of level 0', [file(0, 'az', 2), file(0, 'az')], ['d']],
  ['a file of later writes', [file(0, 'az', 11), file(6, 'az')], []],
  ['an overlap outside the span', [file(5, 'mz'), file(6, 'az')], []],
  ['files side by side', [file(5, 'ae'), file(6, 'fz')], []],
  ['a tombstone that ends where a file starts', [file(5, 'af)'), file(6, 'fz')], []],
  ['one shared key', [file(5, 'fz'), file(6, 'af')], ['e\xff']],
])('old values of the keys from d to m: %s', (_name, files, keys) => {
  expect(findOverlaps(new Map(files.entries()), [span('d', 'm')], 10).map(latin1)).toEqual(keys)
})
