import { expect, test } from 'vitest'
import type { Logger } from '../../../../src/base/logging.ts'
import { ClusterClock } from '../../../../src/cluster/time/cluster-clock.ts'
import type { NodeId } from '../../../../src/domain/ids.ts'
import { LINK_OPTIONS } from '../../../../src/rpc/link/core/index.ts'
import { LinkedPeers } from '../../../../src/rpc/peers/peers.ts'
import { Wires } from '../../../simulation/simulator/wires.ts'
import { World } from '../../../simulation/simulator/world.ts'
import { secretOf } from '../link/sim-links.ts'
import { messages } from '../rig.ts'

const DAYS_MS = 3 * 86_400_000
const channel = messages('raft')

/** Nodes that send to each other each 100 ms. Only those in `upgraded` have a cluster clock. */
function nodes(names: readonly string[], upgraded: readonly string[] = []) {
  const world = new World({ seed: 1 })
  const wires = new Wires(world)
  const all = names.map((name) => {
    const process = world.process(name)
    const log: string[] = []
    const note = (_fields: object, message: string) => void log.push(message)
    const logger: Logger = { debug() {}, info: note, warn: note, error: note }
    const clock = new ClusterClock(process.clock())
    const peers = new LinkedPeers({
      clusterClock: upgraded.includes(name) ? clock : undefined,
      cluster: 'sim',
      node: name as NodeId,
      incarnation: 1,
      authenticator: secretOf(world, 'secret'),
      transport: wires.transport(name),
      clock: process.clock(),
      random: world.random,
      log: logger,
      defer: process.defer(),
      links: LINK_OPTIONS,
      pendingMax: 10,
      streamsMax: 10,
      unauthenticatedMax: 10,
      sessionsMax: 10,
    })
    wires.listen(name, (wire) => peers.accept(wire))
    const receivedFrom = new Map<string, number>()
    peers.handleMessages(channel, {
      received: (from) => void receivedFrom.set(from, (receivedFrom.get(from) ?? 0) + 1),
    })
    return { name, process, clock, peers, log, receivedFrom, sent: 0 }
  })
  for (const { peers } of all) for (const name of names) peers.join({ node: name as NodeId, address: name })
  const send = () => {
    for (const node of all) {
      node.sent++
      for (const name of names) if (name !== node.name) node.peers.send(name as NodeId, channel, Buffer.of(1))
    }
    world.clock.after(100, send)
  }
  send()
  const run = (ms: number) => {
    const endMs = world.elapsedMs + ms
    while (world.elapsedMs < endMs) world.step()
  }
  const open = () =>
    all.map(({ name, peers }) =>
      names.filter((to) => to !== name && peers.linkState(to as NodeId, 'raft') === 'open').join(),
    )
  return { all, run, open, wires }
}

test('only the node whose clock is days ahead loses its links, until its clock is corrected', () => {
  const { all, run, open } = nodes(['n1', 'n2', 'n3'])
  const [n1, n2, n3] = [all[0]!, all[1]!, all[2]!]
  n3.process.skewMs = DAYS_MS
  run(10_000)
  expect(open()).toEqual(['n2', 'n1', ''])
  expect([...n1.peers.clocks.apart]).toEqual([['n3', expect.closeTo(DAYS_MS, -2)]])
  expect([...n3.peers.clocks.apart.keys()].sort()).toEqual(['n1', 'n2'])
  expect([n1.receivedFrom.has('n3'), n2.receivedFrom.has('n3'), n3.receivedFrom.size]).toEqual([false, false, 0])
  const clockLines = n1.log.filter((line) => line.includes('clock'))
  expect(clockLines).toEqual([
    'The clock of node "n3" is 259200 s ahead of this node\'s: links between them are refused until the wrong clock is corrected. Check NTP on both',
  ])
  expect(n3.log.filter((line) => line.includes('259200 s behind'))).toHaveLength(2)
  expect(n3.log.join()).not.toContain('refused the RPC handshake')
  n3.process.skewMs = 0
  run(10_000)
  expect(open()).toEqual(['n2,n3', 'n1,n3', 'n1,n2'])
  expect(n1.peers.clocks.apart.size).toBe(0)
  expect(n1.log).toContain('The clock of node "n3" is in sync with this node\'s again')
  expect(n3.receivedFrom.get('n1')).toBeGreaterThan(n1.sent - 3)
})

test.each([-DAYS_MS, 90_000])('open links detect a clock step of %i ms', (jumpMs) => {
  const { all, run, open } = nodes(['n1', 'n2', 'n3'])
  run(5_000)
  expect(open()).toEqual(['n2,n3', 'n1,n3', 'n1,n2'])
  all[0]!.process.skewMs = jumpMs
  run(3_000)
  expect(open()).toEqual(['', 'n3', 'n2'])
  expect(all[0]!.peers.clocks.apart.size).toBe(2)
})

test('a skew below a minute does not close links', () => {
  const { all, run, open } = nodes(['n1', 'n2'])
  all[0]!.process.skewMs = 50_000
  run(60_000)
  expect(open()).toEqual(['n2', 'n1'])
  expect(all.flatMap(({ log }) => log)).toEqual(['Connected to node n2', 'Connected to node n1'])
})

test('a node whose wall clock is days ahead adopts cluster time, keeps its links, and is reported', () => {
  const { all, run, open } = nodes(['n1', 'n2'], ['n1', 'n2'])
  const [n1, n2] = [all[0]!, all[1]!]
  n1.clock.establish()
  n2.process.skewMs = DAYS_MS
  run(3_000)
  expect(Math.abs(n2.clock.now() - n1.process.clock().now())).toBeLessThan(10)
  expect([...n1.peers.clocks.skewed]).toEqual([['n2', expect.closeTo(DAYS_MS, -2)]])
  n2.process.skewMs = 0
  run(3_000)
  expect(open()).toEqual(['n2', 'n1'])
  expect(n1.log).toEqual([
    'Connected to node n2',
    expect.stringContaining('The wall clock of node "n2" is 259200 s ahead of'),
    'The clock of node "n2" is in sync with this node\'s again',
  ])
})

test('skew is not reported for an unreachable node, whose clock cannot be compared again', () => {
  const { all, run, open, wires } = nodes(['n1', 'n2', 'n3'], ['n1', 'n2', 'n3'])
  const n1 = all[0]!
  n1.clock.establish()
  run(3_000)
  n1.process.skewMs = 120_000
  run(3_000)
  expect([...n1.peers.clocks.skewed.keys()].sort()).toEqual(['n2', 'n3'])
  wires.partition(['n1'], ['n3'])
  n1.process.skewMs = 0
  run(30_000)
  expect(open()[0]).toBe('n2')
  expect([...n1.peers.clocks.skewed]).toEqual([])
})

test('two nodes that have no cluster time yet link only once one of them has it', () => {
  const { all, run, open } = nodes(['n1', 'n2'], ['n1', 'n2'])
  all[1]!.process.skewMs = DAYS_MS
  run(3_000)
  expect(open()).toEqual(['', ''])
  all[0]!.clock.establish()
  run(10_000)
  expect(open()).toEqual(['n2', 'n1'])
  expect(all[1]!.clock.rank).toBe(2)
})
