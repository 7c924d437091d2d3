import { expect, test } from 'vitest'
import { formatDetails } from '../../../../src/features/cluster/cli/status-details.ts'
import { describeSplits, twoFailuresCommand } from '../../../../src/features/overview/placement.ts'
import type { RuleText, SplitTolerance } from '../../../../src/kv/balance/index.ts'
import { rulesFromTexts } from '../../../../src/kv/controller/rules.ts'

const TOGETHER: SplitTolerance = { tolerates: 'any-split', cause: null, apart: [] }
const ZONED: SplitTolerance = { tolerates: 'zone-splits', cause: 'load', apart: ['inbox-2'] }
const APART: SplitTolerance = { tolerates: 'not-every-split', cause: 'size', apart: ['inbox-2'] }
const votersIn = (zones: string, hasMqttRole = true) =>
  [...zones].map((zone, at) => ({ name: `n${at + 1}`, zone, hasMqttRole }))

test.each([
  [TOGETHER, 'a', 'n1', 'the side with n1 serves'],
  [TOGETHER, 'abcab', 'n1,n2,n3,n4,n5', 'the side with 3 of n1, n2, n3, n4, n5 serves'],
  [ZONED, 'bab', 'b', 'between zones, the side with zone b serves'],
  [ZONED, 'abcab', 'a,b,c', 'the side with 3 of the voters (2 in a, 2 in b, 1 in c) serves'],
  [APART, 'aaa', '', 'ranges are on different nodes (sessions and queues), because their data needs more disks'],
])('%j with voters in the zones %s', (tolerance, zones, deciders, text) => {
  const { decidedBy, message } = describeSplits(tolerance, votersIn(zones))
  expect(decidedBy.join()).toBe(deciders)
  expect(message).toContain(text)
})

test('status shows the deciding nodes and the command for two failures', () => {
  const tolerance = {
    nodeFailures: 1,
    limitedBy: ['dist-1'],
    rangesWithoutQuorum: 0,
    networkSplits: describeSplits(TOGETHER, votersIn('aaa')),
    twoFailuresCommand: 'flockmq balancers set voters 5',
  }
  expect(formatDetails([], { tolerance }).split('\n')).toEqual([
    '  tolerates  1 node failure, limited by the replicas of routes',
    '             to tolerate 2 node failures: flockmq balancers set voters 5',
    '  network    In any split in two, the side with 2 of n1, n2, n3 serves all clients',
    '',
  ])
})

test('status says what ranges store, and names a range only in a problem', () => {
  const reasons = [{ part: 'range retain-1', message: 'Range retain-1 has no quorum' }]
  const tolerance = { nodeFailures: 0, limitedBy: ['inbox-1', 'inbox-a1b2c3d4', 'retain-1'], rangesWithoutQuorum: 3 }
  const balancing = { finished: false, pendingRanges: 2, pending: ['cluster-1', 'stream-1'], notLeading: [] }
  expect(formatDetails(reasons, { tolerance, balancing }).split('\n')).toEqual([
    '  retained messages: Range retain-1 has no quorum',
    '  tolerates  0 node failures: 3 ranges have no quorum (sessions and queues, retained messages)',
    '  balancing  not finished: 2 ranges (settings, streams)',
    '',
  ])
})

test.each([TOGETHER, ZONED])('$tolerates names the mqtt role only if the voters lack it', (tolerance) => {
  expect(describeSplits(tolerance, votersIn('abc', false)).message).toContain(
    'if it has a node with the node role mqtt',
  )
  expect(describeSplits(tolerance, votersIn('abc')).message).not.toContain('mqtt')
})

test.each([
  [{}, 'flockmq balancers set voters 5'],
  [{ voters: '5' }, undefined],
  [{ voters: '5', 'services.inbox.voters': '3' }, 'flockmq balancers set services.inbox.voters 5'],
  [{ 'services.dist.voters': '3' }, 'flockmq balancers set services.dist.voters 5 && flockmq balancers set voters 5'],
])('with the rules %j, two failures need: %s', (texts, command) => {
  const set = Object.entries(texts) as RuleText[]
  const rules = rulesFromTexts({ dist: 3, inbox: 3, retain: 3 }, set)
  expect(twoFailuresCommand(['cluster', 'dist', 'inbox', 'retain'], rules, set)).toBe(command)
})
