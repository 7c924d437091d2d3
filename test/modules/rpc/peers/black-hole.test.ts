import { describe, expect, test } from 'vitest'
import { type Logger, silentLogger } from '../../../../src/base/logging.ts'
import type { NodeId } from '../../../../src/domain/ids.ts'
import type { LinkKind, LinkState } from '../../../../src/rpc/contract.ts'
import { LINK_OPTIONS } from '../../../../src/rpc/link/core/index.ts'
import { LinkedPeers } from '../../../../src/rpc/peers/peers.ts'
import { Wires } from '../../../simulation/simulator/wires.ts'
import { World } from '../../../simulation/simulator/world.ts'
import { secretOf } from '../link/sim-links.ts'
import { requests } from '../rig.ts'

const [A, B] = ['a', 'b'] as [NodeId, NodeId]

/** Opens a link from a to b, which echoes requests. */
function openLink(kind: LinkKind) {
  const world = new World({ seed: 1 })
  const { clock, random } = world
  const wires = new Wires(world)
  const warnings: string[] = []
  const log: Logger = Object.assign(Object.create(silentLogger), {
    warn: (_: object, text: string) => warnings.push(text),
  })
  const [a, b] = [A, B].map((node) => {
    const peers = new LinkedPeers({
      cluster: 'sim',
      node,
      incarnation: 1,
      authenticator: secretOf(world, 'secret'),
      transport: wires.transport(node),
      clock,
      random,
      log,
      defer: (callback) => void clock.after(0, callback),
      links: LINK_OPTIONS,
      pendingMax: 1_000,
      streamsMax: 16,
      unauthenticatedMax: 64,
      sessionsMax: 64,
    })
    wires.listen(node, (wire) => peers.accept(wire))
    return peers
  }) as [LinkedPeers, LinkedPeers]
  const channel = requests(kind)
  const calls = { sent: 0, answered: 0 }
  /** Sends a request of this size each second. */
  const run = (seconds: number, bytes: number, each = () => {}) => {
    for (let second = 0; second < seconds; second++) {
      calls.sent++
      a.request(B, channel, new Uint8Array(bytes), { deadlineMs: 600_000 }, () => calls.answered++)
      let isOver = false
      clock.after(1_000, () => (isOver = true))
      while (!isOver) world.step()
      each()
    }
  }
  b.handleRequests(channel, (request, call) => call.answer(request))
  a.join({ node: B, address: B })
  run(1, 10)
  const states: LinkState[] = []
  a.watchLinks((_node, _kind, state) => states.push(state))
  return { a, wires, run, states, calls, mtuWarnings: () => warnings.filter((text) => /node b .*MTU/.test(text)) }
}

describe.each(['raft', 'deliveries'] as const)('a link for %s', (kind) => {
  test.each([
    ['requests', A, B, false],
    ['responses', B, A, false],
    ['requests, which their callers abandon', A, B, true],
  ])('stays failed across reconnects while a path drops large %s, and then heals', (_, from, to, resets) => {
    const { a, wires, run, states, calls, mtuWarnings } = openLink(kind)
    wires.dropLargePackets(from, to, 1_400)
    run(1, 5_000)
    run(90, 10, () => resets && a.resetIfStalled(B, kind))
    expect(states.length).toBeGreaterThan(6)
    expect(states).not.toContain('open')
    expect(mtuWarnings()).toHaveLength(1)
    wires.heal()
    run(30, 5_000)
    expect(states.indexOf('open')).toBe(states.length - 1)
    expect(calls.answered).toBe(calls.sent)
  })

  test('stays open on a slow path', () => {
    const { wires, run, states } = openLink(kind)
    wires.slow(A, B, { delayMs: LINK_OPTIONS[kind].silenceMsMax / 2, lossPercent: 0 })
    run(60, 50_000)
    expect(states).toEqual([])
  })

  test('does not blame the MTU for a silent peer', () => {
    const { wires, run, states, mtuWarnings } = openLink(kind)
    wires.silence(B, A)
    run(60, 5_000)
    wires.heal()
    run(20, 5_000)
    expect([states.at(-1), mtuWarnings()]).toEqual(['open', []])
  })
})
