import { expect, test } from 'vitest'
import type { Overtaken } from '../durability/checker.ts'
import { FaultLog } from './fault-log.ts'
import type { FaultAction } from './plan.ts'
import { mayOvertake } from './reordering.ts'

/** The publisher connects to each node ten seconds after the previous one. */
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
  ['by another node that did not wait, without any fault', ['n2'], ['n2', 'n3'], false, false],
])('overtaken %s', (_, late, later, isCut, isAllowed) => {
  const faultLog = new FaultLog()
  if (isCut) faultLog.begin({ kind: 'cut', ways: [{ from: 1, to: 2 }] }, 0)
  expect(mayOvertake({ late: sentTo(...late), later: sentTo(...later), delivery: {} } as Overtaken, faultLog)).toBe(
    isAllowed,
  )
})

test.each<[string, FaultAction, boolean]>([
  ['the old node is stopped', { kind: 'stop', nodes: [0] }, true],
  ["the subscriber's node is stopped", { kind: 'stop', nodes: [2] }, true],
  ['the old node is cut off from one node', { kind: 'cut', ways: [{ from: 3, to: 0 }] }, true],
  ['an uninvolved node is killed', { kind: 'kill', nodes: [3] }, false],
  ['the new node was restarted', { kind: 'restart', nodes: [1] }, false],
  ['a link between other nodes is cut', { kind: 'cut', ways: [{ from: 1, to: 3 }] }, false],
  ["the old node's link is slow", { kind: 'slow', ways: [{ from: 0, to: 2 }], delayMs: 99, lossPercent: 0 }, false],
  ["the old node's disk is slow", { kind: 'slow-disk', disks: [0], delayMs: 999 }, false],
  ['a storm arrives', { kind: 'storm', devices: 9 }, false],
])('a publisher moves from n1 to n2 with its subscriber on n3, while %s', (_, deed, isAllowed) => {
  const faultLog = new FaultLog()
  faultLog.begin(deed, 0)
  const overtaken = { late: sentTo('n1'), later: sentTo('n2'), delivery: { node: 'n3' } } as Overtaken
  expect(mayOvertake(overtaken, faultLog)).toBe(isAllowed)
})
