import { expect, test } from 'vitest'
import { seededRandom } from '../../src/base/clock.ts'
import type { InboxRanges } from '../../src/inbox/feed/types.ts'
import { AttachedSessions } from '../../src/inbox/leases/attached-sessions.ts'
import type { InboxLeaseHolder } from '../../src/inbox/leases/lease-holder.ts'
import { SessionOwnership } from '../../src/inbox/session-ownership.ts'
import type { AttachCommand, Command, DetachCommand } from '../../src/inbox/store/command.ts'
import { TestClock } from './harness.ts'

const key = Buffer.from('session')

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
  const attaching = new SessionOwnership({ ranges, clock: new TestClock(), random: seededRandom(1), leases })

  await attaching.detach({ type: 'detach', key, connection: 'old', discardWill: true } as DetachCommand)
  expect(proposed).toEqual([])
  holds = true
  await attaching.attach({ type: 'attach', key, connection: 'new' } as AttachCommand, {})
  expect(proposed).toEqual(['detach', 'attach'])
})
