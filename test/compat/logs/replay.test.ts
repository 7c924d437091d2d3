/** The current state machines write the same bytes as each release did, for the log entries of that release. */
import { expect, test } from 'vitest'
import { inboxCoprocessor } from '../../../src/inbox/store/coprocessor.ts'
import type { ErasedCoprocessor } from '../../../src/kv/store/erased-types.ts'
import { RELEASES } from '../release.ts'
import { readLogs } from './log.ts'
import { COPROCESSORS, replay } from './replay.ts'

test.each(RELEASES)('the logs of release %s give its checksums', (release) => {
  const logs = Object.entries(readLogs(release))
  expect(logs.length).toBeGreaterThan(1)
  for (const [run, steps] of logs) {
    expect(steps.length, run).toBeGreaterThan(100)
    expect(replay(steps), run).toBeNull()
  }
})

test('a handler that omits a write is found', () => {
  const inbox: ErasedCoprocessor = inboxCoprocessor
  const mutate: ErasedCoprocessor['mutate'] = (...args) => {
    const mutation = inbox.mutate(...args)
    return { ...mutation, writes: mutation.writes.slice(0, -1) }
  }
  const changed = new Map(COPROCESSORS).set(inbox.service, { ...inbox, mutate })
  expect(replay(readLogs(RELEASES[0]).outages!, changed)).toMatch(/^Entry \d+ of range inbox-1 writes other bytes/)
})
