import { setImmediate as nextTurn } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { Scheduler } from '../../../src/base/scheduling/scheduler.ts'
import { seededRandom } from '../../../src/base/time/clock.ts'
import { AttachedSessions } from '../../../src/inbox/leases/attached-sessions.ts'
import type { InboxLeaseHolder } from '../../../src/inbox/leases/lease-holder.ts'
import type { InboxRanges } from '../../../src/inbox/ranges.ts'
import { DETACHES_IN_FLIGHT_MAX, SessionOwnership } from '../../../src/inbox/sessions/session-ownership.ts'
import type { AttachCommand, DetachCommand } from '../../../src/inbox/sessions/store/types.ts'
import type { Command } from '../../../src/inbox/store/tables.ts'
import { TestClock } from './harness.ts'

const key = Buffer.from('session')
const scheduler = new Scheduler({ clock: new TestClock(), defer: setImmediate })

test('a detach that could not be stored is proposed before the next attach, so that its will stays withdrawn', async () => {
  const proposed: Command['type'][] = []
  const ranges = {
    mutateWith: (_key: Uint8Array, command: Command) => void proposed.push(command.type),
    mutate: async (_key: Uint8Array, command: Command) => {
      proposed.push(command.type)
      return { type: 'attached' }
    },
  } as unknown as InboxRanges
  let holds = false
  const leases = {
    owners: new AttachedSessions(),
    incarnation: 1,
    holds: () => holds,
    ready: async () => {},
    check: () => {},
    addOwner: () => {},
  } as unknown as InboxLeaseHolder
  const attaching = new SessionOwnership({ ranges, clock: new TestClock(), random: seededRandom(1), scheduler, leases })

  await attaching.detach({ type: 'detach', key, connection: 'old', discardWill: true } as DetachCommand)
  expect(proposed).toEqual([])
  holds = true
  await attaching.attach({ type: 'attach', key, connection: 'new' } as AttachCommand, {})
  expect(proposed).toEqual(['detach', 'attach'])
})

/** Starts the detaches of a fleet that is twice as large as the window, against a range that responds on request. */
function massDisconnect() {
  const proposed: string[] = []
  const responses: (() => void)[] = []
  const ranges = {
    mutateWith: (sessionKey: Uint8Array) => void proposed.push(`retry ${sessionKey}`),
    mutate: (sessionKey: Uint8Array, { type }: Command) => {
      proposed.push(`${type} ${sessionKey}`)
      if (type === 'attach') return Promise.resolve({ type: 'attached' })
      return new Promise((resolve) => responses.push(() => resolve('done')))
    },
  } as unknown as InboxRanges
  const owners = new AttachedSessions()
  const leases = { owners, incarnation: 1, holds: () => true, ready: async () => {}, check() {}, addOwner() {} }
  const clock = new TestClock()
  const ownership = new SessionOwnership({ ranges, clock, random: seededRandom(1), scheduler, leases: leases as never })
  const detached = Array.from({ length: 2 * DETACHES_IN_FLIGHT_MAX }, (_, i) =>
    ownership.detach({ type: 'detach', key: Buffer.from(`s${i}`), connection: `c${i}` } as DetachCommand),
  )
  const respond = async (count: number) => {
    for (const response of responses.splice(0, count)) response()
    await nextTurn()
    // The scheduler starts the next detaches in the following turn.
    await nextTurn()
  }
  return { ownership, owners, ranges, clock, proposed, detached, respond }
}

test('a fleet that disconnects together has a bounded number of detaches in flight, in order', async () => {
  const { proposed, detached, respond, owners } = massDisconnect()
  expect(proposed).toHaveLength(DETACHES_IN_FLIGHT_MAX)
  await respond(3)
  expect(proposed).toHaveLength(DETACHES_IN_FLIGHT_MAX + 3)
  await respond(Number.POSITIVE_INFINITY)
  await respond(Number.POSITIVE_INFINITY)
  await Promise.all(detached)
  expect(proposed).toEqual(detached.map((_, i) => `detach s${i}`))
  expect(owners.none).toBe(true)
})

test('a waiting detach is proposed once, before the next attach of its session', async () => {
  const { ownership, proposed, respond } = massDisconnect()
  const name = `s${DETACHES_IN_FLIGHT_MAX + 7}`
  await ownership.attach({ type: 'attach', key: Buffer.from(name), connection: 'new' } as AttachCommand, {})
  await respond(Number.POSITIVE_INFINITY)
  await respond(Number.POSITIVE_INFINITY)
  expect(proposed.filter((each) => each.endsWith(` ${name}`))).toEqual([`detach ${name}`, `attach ${name}`])
})

test('the wait for a turn counts against the deadline of a detach, which is then retried in the background', async () => {
  const { owners, ranges, clock, proposed, detached, respond } = massDisconnect()
  clock.advance(20_000)
  await respond(Number.POSITIVE_INFINITY)
  await Promise.all(detached)
  expect(proposed).toHaveLength(DETACHES_IN_FLIGHT_MAX)
  owners.settle(ranges, 1, clock.monotonic())
  expect(proposed[DETACHES_IN_FLIGHT_MAX]).toBe(`retry s${DETACHES_IN_FLIGHT_MAX}`)
})
