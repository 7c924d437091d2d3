import { expect, test } from 'vitest'
import type { Gate } from '../../../src/cluster/feature-gates.ts'
import { downgrade } from '../../../src/inbox/store/older-releases.ts'
import type { Command } from '../../../src/inbox/store/tables.ts'

test.each([
  { type: 'join', evicts: true, extension: { remembersEvicted: true } },
  { type: 'member-decline', isTooLarge: true, extension: { keepsDeclined: true } },
])('a closed gate takes only its own fields out of $type', (given) => {
  const withClosed = (closed: Gate | null): Command => {
    const command = structuredClone(given) as Command
    downgrade(command, { isOpen: (gate) => gate !== closed })
    return command
  }
  expect(withClosed(null)).toEqual(given)
  expect(withClosed('offline-members')).toEqual({ ...given, extension: undefined })
})
