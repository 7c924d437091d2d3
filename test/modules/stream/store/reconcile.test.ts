import { expect, test } from 'vitest'
import type { Write } from '../../../../src/kv/engine/engine.ts'
import { engineReader } from '../../../../src/kv/range/boundary.ts'
import { Pass } from '../../../../src/kv/range/reconcile.ts'
import { decodeBlock } from '../../../../src/stream/store/block.ts'
import { reconcileStreams } from '../../../../src/stream/store/reconcile.ts'
import { AREA, NUMBER_BYTES, parseKey, SEGMENT_PART } from '../../../../src/stream/store/schema.ts'
import { numbers } from '../../features/backup/salvage/faults.ts'
import { messageOf, STREAM, StoreHarness } from './harness.ts'

test('any mix of lost, outdated and current records becomes a partition that serves every block', async () => {
  const source = new StoreHarness()
  await source.store.configure({ ...STREAM, retentionBytes: 16_384 })
  const versions: ReturnType<StoreHarness['rows']>[] = []
  for (let at = 0; at < 24; at++, source.nowMs++) {
    await source.append(messageOf(`t/${at % 3}`, 'x'.repeat(250)))
    versions.push(source.rows())
  }
  expect(source.head()!.closed).toBeGreaterThan(4)
  for (let seed = 0; seed < 200; seed++) {
    const below = numbers(seed)
    const it = new StoreHarness()
    const write = (writes: readonly Write[]) =>
      it.engine.write({ writes: writes.map((each) => ({ family: 'stream', write: each })), sync: false })
    const rows = [...versions[below(24)]!, ...versions.at(-1)!].filter(() => below(3) > 0)
    await write(rows.map((row) => ({ type: 'put', ...row })))
    const offsets = it.rows().flatMap(({ key, value }) => {
      const { rest } = parseKey(key)
      return rest[0] === AREA.segments && rest[NUMBER_BYTES + 1] === SEGMENT_PART.block
        ? decodeBlock(value).offsets
        : []
    })
    const writes: Write[] = []
    const scope = {
      mode: 'salvage',
      reader: engineReader(it.engine, 'stream'),
      ranges: [{}],
      nowMs: source.nowMs,
    } as const
    reconcileStreams(
      new Pass(scope, { damage: (_key, _reason, own = []) => writes.push(...own), count() {}, step() {} }),
    )
    await write(writes)
    expect(it.damage(), `seed ${seed}`).toEqual([])
    expect(
      (await it.readAll()).map(({ offset }) => offset),
      `seed ${seed}`,
    ).toEqual(offsets)
  }
})
