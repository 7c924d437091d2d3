import { expect, test } from 'vitest'
import type { NodeId } from '../../../../src/domain/ids.ts'
import { RangeCatalog } from '../../../../src/kv/controller/catalog.ts'
import type { RangeDescriptor } from '../../../../src/kv/range/coprocessor.ts'
import { World } from '../../../simulation/simulator/world.ts'

const keyOf = (text: string) => (text === '' ? undefined : Buffer.from(text))

/** `span` is `start-end`, where an empty side is unbounded. */
function range(id: string, span: string, version = 1): RangeDescriptor {
  const [start, end] = span.split('-').map(keyOf)
  const replicas = [{ store: 'A', replica: 1, role: 'voter' as const }]
  return { id, service: 'inbox', start, end, epoch: { version, confVersion: 1 }, replicas }
}

function setup(overlay = new Map<string, Uint8Array>()) {
  const world = new World({ seed: 1 })
  const state = { advertised: [] as RangeDescriptor[], local: [] as RangeDescriptor[] }
  const catalog = new RangeCatalog({
    keys: {
      set: (key, value) => void overlay.set(key, value),
      delete: (key) => void overlay.delete(key),
      entries: () => Array.from(overlay, ([key, value]) => ({ host: 'A' as NodeId, key, value })),
    },
    keySpaces: () => ['inbox'],
    advertised: () => state.advertised,
    local: () => state.local,
    clock: world.clock,
  })
  const leaderless = () => {
    const { ranges, gaps } = catalog.leaderless()
    return [...ranges.map(({ id }) => id), ...gaps.map((service) => `gap in ${service}`)]
  }
  return { world, state, catalog, overlay, leaderless }
}

const [LEFT, MIDDLE, RIGHT] = [range('left', '-h'), range('middle', 'h-p'), range('right', 'p-')]

test.each([
  ['all ranges have leaders', [RIGHT, LEFT, MIDDLE], [MIDDLE], []],
  ['a local replica fills the hole', [LEFT, RIGHT], [LEFT, MIDDLE], ['middle']],
  ['no replica fills the hole', [LEFT, RIGHT], [LEFT], ['gap in inbox']],
  ['a replica fills part of the hole', [LEFT], [RIGHT], ['right', 'gap in inbox']],
  ['a replica missed a merge', [range('left', '-p', 2), RIGHT], [MIDDLE], []],
  ['a replica missed a split', [range('left', '-h', 2), RIGHT], [range('left', '-p')], ['gap in inbox']],
  ['a merged range replaces its parts', [RIGHT], [MIDDLE, range('left', '-p', 2)], ['left']],
])('%s', (_name, advertised, local, expected) => {
  const { state, leaderless } = setup()
  Object.assign(state, { advertised, local })
  expect(leaderless()).toEqual(expected)
})

test('a range is remembered after its leader stops advertising it', () => {
  const { state, leaderless } = setup()
  state.advertised = [LEFT, MIDDLE, RIGHT]
  expect(leaderless()).toEqual([])
  state.advertised = [LEFT, RIGHT]
  expect(leaderless()).toEqual(['middle'])
})

test('a surviving replica advertises its range after an election would have ended, until it has a leader', async () => {
  const holder = setup()
  const other = setup(holder.overlay)
  Object.assign(holder.state, { advertised: [LEFT, RIGHT], local: [MIDDLE] })
  other.state.advertised = [LEFT, RIGHT]
  holder.catalog.tick()
  expect(other.leaderless()).toEqual(['gap in inbox'])
  await holder.world.run(3_500)
  holder.catalog.tick()
  holder.overlay.set('leaderless/unreadable', Uint8Array.of(255))
  expect(other.leaderless()).toEqual(['middle'])
  holder.state.advertised = [LEFT, MIDDLE, RIGHT]
  holder.catalog.tick()
  expect([...holder.overlay.keys()]).toEqual(['leaderless/unreadable'])
})

test('the keys that a split has just cut off are expected to be unadvertised for one election', async () => {
  const { world, state, catalog } = setup()
  state.advertised = [range('left', '-p'), RIGHT]
  expect(catalog.isSplitting('inbox')).toBe(false)
  state.advertised = [range('left', '-h', 2), RIGHT]
  expect(catalog.isSplitting('inbox')).toBe(true)
  state.advertised = [range('left', '-h', 2)]
  expect(catalog.isSplitting('inbox')).toBe(false)
  state.advertised = [range('left', '-h', 2), RIGHT]
  await world.run(3_100)
  expect(catalog.isSplitting('inbox')).toBe(false)
})
