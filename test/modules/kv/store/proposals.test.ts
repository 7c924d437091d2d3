import { expect, test } from 'vitest'
import type { CommandBatch } from '../../../../src/kv/client/transport.ts'
import { STORE_LIMITS } from '../../../../src/kv/store/limits.ts'
import { Proposals } from '../../../../src/kv/store/replica/proposals.ts'

const ignore = () => {}

function batchOf(stream: string): CommandBatch<string> {
  const run = { stream, previous: 0, first: 1, count: 1, answered: 0 }
  return { range: 'r', epochVersion: 1, run, keys: [], commands: ['c'], bytes: 1, early: false }
}

/** Creates a queue for a fake range that accepts everything and stamps entries with the proposal time. */
function proposals(): Proposals {
  const range = {
    check: () => null,
    propose: (_runs: unknown, _commands: unknown, nowMs: number) => ({ type: 'commands', nowMs }),
  }
  return new Proposals(range as never, { ...STORE_LIMITS, entryCommandsMax: 1 }, { watcher: null } as never)
}

test('the entry of a scheduled command is not dated before its due time, even if the clock is set back', () => {
  const queue = proposals()
  queue.push(batchOf('client'), ignore)
  queue.pushScheduled(batchOf(''), ignore, 5_000)
  expect(queue.next(4_000)!.entry.nowMs).toBe(5_000)
  expect(queue.next(3_000)!.entry.nowMs).toBe(5_000)
  // The next entry uses the clock again.
  queue.push(batchOf('client'), ignore)
  expect(queue.next(3_000)!.entry.nowMs).toBe(3_000)
})
