import { expect, test } from 'vitest'
import type { Overtaken } from '../durability/checker.ts'
import { Logbook } from './logbook.ts'
import { mayOvertake } from './overtaken.ts'

/** Each node is dialled ten seconds after the one before. */
const sentTo = (...nodes: string[]) => ({
  ways: nodes.map((node, i) => ({ node, dialledMs: 10_000 * i, acceptedMs: 10_000 * i + 100 })),
})

test.each([
  ['on one node', ['n2'], ['n2'], true, false],
  ['by another node, while a link is cut', ['n2'], ['n3'], true, true],
  [
    'by a message that went to the same node, and again to another one, while a link is cut',
    ['n2'],
    ['n2', 'n3'],
    true,
    true,
  ],
  ['by another node that has not waited, while all is well', ['n2'], ['n2', 'n3'], false, false],
])('overtaken %s', (_, late, later, isCut, isAllowed) => {
  const logbook = new Logbook()
  if (isCut) logbook.begin({ kind: 'cut', ways: [{ from: 1, to: 2 }] }, 0)
  expect(mayOvertake({ late: sentTo(...late), later: sentTo(...later) } as Overtaken, logbook)).toBe(isAllowed)
})
