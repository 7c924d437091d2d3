import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { silentLogger } from '../../../src/base/logging.ts'
import { systemClock } from '../../../src/base/time/clock.ts'
import { MemberDirectory } from '../../../src/cluster/member-list.ts'
import type { MemberState, UnderlayDriver } from '../../../src/cluster/underlay/index.ts'
import { readAddresses, recordAddresses } from '../../../src/data-dir/address-book.ts'
import type { MetaObserver } from '../../../src/kv/meta/index.ts'

/** Returns the view of node `a`, in which `b`, its worker and `c` have the given state. */
function gossip(state: MemberState): UnderlayDriver {
  const [self, ...others] = ['a', 'b', 'b/1', 'c'].map((id, index) => {
    const metadata = new Map(id === 'b/1' ? [['parent', 'b']] : [])
    return { id, state, address: `127.0.0.1:${index + 1}`, metadata }
  })
  return { self, members: () => others, stateAgeMs: () => 0, on: () => () => {} } as unknown as UnderlayDriver
}

test.each(['alive', 'suspect', 'dead'] as const)(
  'a decommissioned node and its worker have left, although gossip says %s',
  (state) => {
    const directory = new MemberDirectory(gossip(state), systemClock, 'test')
    directory.registry.isRemoved = (id) => id === 'b'
    expect(directory.withWorkers().map((member) => member.state)).toEqual(['alive', 'left', 'left', state])
  },
)

test('the address book records a decommission without any news from gossip', () => {
  const path = mkdtempSync(join(tmpdir(), 'flockmq-book-'))
  onTestFinished(() => rmSync(path, { recursive: true }))
  const gone = new Set<string>()
  const listeners: ((change: object) => void)[] = []
  const meta = { state: { gone }, follow: listeners.push.bind(listeners) } as unknown as MetaObserver
  recordAddresses(gossip('alive'), meta, path, silentLogger)
  gone.add('c')
  for (const listener of listeners) listener({ type: 'gone' })
  expect(readAddresses(path).filter(({ isRemoved }) => isRemoved)).toMatchObject([{ name: 'c' }])
})
