import { expect, test } from 'vitest'
import type { Logger } from '../../../../../src/base/logging.ts'
import type { Clock } from '../../../../../src/base/time/clock.ts'
import type { UnderlayNotice } from '../../../../../src/cluster/underlay/contract.ts'
import type { Address, ClusterId, UnderlayMember } from '../../../../../src/cluster/underlay/core/index.ts'
import { MembershipLog } from '../../../../../src/cluster/underlay/shell/event-log.ts'
import { LagMeter } from '../../../../../src/cluster/underlay/shell/lag-meter.ts'
import type { NodeId } from '../../../../../src/domain/ids.ts'
import { World } from '../../../../simulation/simulator/world.ts'

const view = (change: Partial<UnderlayMember> = {}): UnderlayMember => ({
  id: 'h2' as NodeId,
  incarnation: 3,
  generation: 5,
  address: '10.0.0.2:7946' as Address,
  metadata: new Map(),
  state: 'alive',
  stateIncarnation: 3,
  ...change,
})

function recordingLog(clock: Clock = new World({ seed: 1 }).clock): { lines: string[]; membershipLog: MembershipLog } {
  const lines: string[] = []
  const at = (level: string) => (_fields: object, line: string) => lines.push(`${level}: ${line}`)
  const log: Logger = { debug: at('debug'), info: at('info'), warn: at('warn'), error: at('error') }
  return { lines, membershipLog: new MembershipLog(log, clock, 'farm', ['10.0.0.1:7946', 'flock:7946']) }
}

const contact = '10.0.0.9:7946' as Address
const [clusterId, into] = ['c1' as ClusterId, 'c2' as ClusterId]
const h2 = 'h2' as NodeId
const h3 = 'h3' as NodeId

test.each<[UnderlayNotice, string]>([
  [{ type: 'joined', host: view() }, 'info: Node h2 at 10.0.0.2:7946 joined the cluster'],
  [
    { type: 'alive', host: view(), previous: view({ state: 'dead' }) },
    'info: Node h2 .* is alive again \\(it was dead\\)',
  ],
  [
    { type: 'suspect', host: view({ state: 'suspect' }), by: h3 },
    'info: Node h2 .* is suspect: it did not acknowledge probes from node h3',
  ],
  [{ type: 'dead', host: view({ state: 'dead' }), by: h3 }, 'warn: Node h2 .* is dead'],
  [
    { type: 'dead', host: view({ state: 'dead' }), by: h2 },
    'info: Node h2 .* stopped cleanly and is expected to restart',
  ],
  [{ type: 'left', host: view({ state: 'left' }) }, 'info: Node h2 .* left the cluster permanently'],
  [{ type: 'restarted', host: view(), previous: view() }, 'info: Node h2 .* restarted'],
  [{ type: 'changed', host: view(), previous: view() }, 'debug: Node h2 changed its metadata'],
  [
    { type: 'changed', host: view(), previous: view({ address: contact }) },
    'info: Node h2 .* changed its address from 10.0.0.9:7946',
  ],
  [{ type: 'forgotten', host: view() }, 'info: Node h2 .* was removed from the member list'],
  [{ type: 'waiting', reason: 'expecting', sees: 2, expect: 3 }, 'info: Waiting for 3 nodes .* this node sees 2'],
  [{ type: 'waiting', reason: 'expecting', sees: 1, expect: 3 }, 'info: Waiting .* \\(itself\\)$'],
  [{ type: 'waiting', reason: 'listening', sees: 1, expect: 0 }, 'info: The only seed is this node'],
  [
    { type: 'waiting', reason: 'seeds-silent', sees: 1, expect: 0 },
    'info: Waiting .* at 10.0.0.1:7946, flock:7946: .* never',
  ],
  [{ type: 'formed', clusterId, formedAtMs: 1 }, 'info: Founded cluster "farm"'],
  [{ type: 'adopted', clusterId, contact }, 'info: Joined cluster "farm" through 10.0.0.9:7946'],
  [
    { type: 'dissolve', clusterId, into, contact },
    'warn: Cluster .* at 10.0.0.9:7946: discarding the cluster that this node just founded to join the existing one, unless it holds user data',
  ],
  [
    { type: 'refused-cluster', clusterId, address: contact, name: null },
    'error: Another cluster named "farm" is at 10.0.0.9:7946',
  ],
  [
    { type: 'refused-cluster', clusterId, address: contact, name: 'n9' },
    'error: Another cluster named "farm" is at 10.0.0.9:7946 \\(node n9\\)',
  ],
  [
    { type: 'duplicate-id', address: contact, refused: true },
    'error: .* in use at 10.0.0.9:7946, so this node stops. Was the data directory copied',
  ],
  [
    { type: 'duplicate-id', address: contact, refused: false },
    'warn: Duplicate node id: refused a second node .* at 10.0.0.9:7946',
  ],
  [{ type: 'refuted', by: h3, incarnation: 4 }, 'info: Refuted a report from node h3'],
  [{ type: 'stalled', lateMs: 2_500.4 }, 'warn: Process stalled for 2500 ms'],
  [{ type: 'stalled', lateMs: 250 }, 'debug: Process stalled for 250 ms'],
  [{ type: 'departed' }, 'info: Announced the shutdown'],
])('%j is logged as: %s', (notice, line) => {
  const recorded = recordingLog()
  recorded.membershipLog.logNotice(notice)
  expect(recorded.lines).toHaveLength(1)
  expect(recorded.lines[0]).toMatch(new RegExp(`^${line}`))
})

test('rejected packets are logged once a minute per reason', async () => {
  const world = new World({ seed: 1 })
  const recorded = recordingLog(world.clock)
  for (let i = 0; i < 100; i++) recorded.membershipLog.refused('plain', 'a')
  recorded.membershipLog.refused('undecryptable', 'b')
  expect(recorded.lines).toEqual([
    'warn: Rejecting gossip packets: they are not encrypted, but this node has a cluster.secret',
    'warn: Rejecting gossip packets: they are encrypted with another cluster.secret, or damaged',
  ])
  await world.run(59_000)
  recorded.membershipLog.refused('plain', 'a')
  expect(recorded.lines).toHaveLength(2)
  await world.run(2_000)
  recorded.membershipLog.refused('plain', 'a')
  expect(recorded.lines).toHaveLength(3)
})

test('the lag meter reports how late its timer fires', () => {
  let dueMs = 0
  let nowMs = 0
  let due: (() => void) | null = null
  const clock: Clock = {
    now: () => 0,
    monotonic: () => nowMs,
    after: (delayMs, callback) => {
      dueMs = nowMs + delayMs
      due = callback
      return () => {
        due = null
      }
    },
  }
  const lags: number[] = []
  const meter = new LagMeter(clock, (lagMs) => lags.push(lagMs))
  meter.start()
  for (const lateMs of [0, 50, 99, 100, 3_000, 0]) {
    nowMs = dueMs + lateMs
    due!()
  }
  expect(lags).toEqual([100, 3_000])
  meter.stop()
  expect(due).toBeNull()
})
