import { expect, test } from 'vitest'
import { systemClock } from '../../../../src/base/time/clock.ts'
import type { NodeId } from '../../../../src/domain/ids.ts'
import { LINK_DOWN_WARN_MS, LinkLog } from '../../../../src/rpc/peers/link-log.ts'
import { memberNameLogger } from '../../../../src/telemetry/member-name-logger.ts'

/** Returns a link that has just lost its connection to the node named n2. */
function brokenLink() {
  const lines: string[] = []
  const peer = { stopped: false }
  let nowMs = 0
  const at = (level: string) => (_fields: object, line: string) => void lines.push(`${level}: ${line}`)
  const log = memberNameLogger({ debug() {}, info: at('info'), warn: at('warn'), error: at('error') }, () => 'n2')
  const clock = { ...systemClock, monotonic: () => nowMs }
  const link = new LinkLog(
    { log, clock, hasStopped: () => peer.stopped },
    '7f3a' as NodeId,
    'raft',
    () => '10.0.0.2:7947',
  )
  link.stateChanged('open')
  link.stateChanged('waiting')
  const retryFor = (ms: number) => {
    for (const endMs = nowMs + ms; nowMs < endMs;) {
      nowMs += 500
      link.stateChanged('connecting')
      link.stateChanged('waiting')
    }
  }
  return { link, peer, lines, retryFor, warnings: () => lines.filter((line) => line.startsWith('warn')) }
}

test('a clean restart of the peer logs no warning, however long it takes', () => {
  const { link, peer, lines, retryFor } = brokenLink()
  retryFor(1_000)
  peer.stopped = true
  retryFor(60_000)
  peer.stopped = false
  retryFor(1_000)
  link.discarded(3, 'incarnation-gone')
  link.stateChanged('open')
  expect(lines).toEqual([
    'info: Connected to node n2',
    'info: Connection to node n2 closed: reconnecting',
    'info: Discarded unacknowledged messages for node n2',
    'info: Connected to node n2',
  ])
})

test('a link that stays down without an announced stop logs one warning per outage', () => {
  const { link, retryFor, warnings } = brokenLink()
  retryFor(LINK_DOWN_WARN_MS - 500)
  expect(warnings()).toEqual([])
  retryFor(60_000)
  expect(warnings()).toEqual([expect.stringMatching(/^warn: Cannot connect to node n2: .* 10.0.0.2:7947 .*rpc.port/)])
  link.stateChanged('open')
  link.stateChanged('waiting')
  retryFor(LINK_DOWN_WARN_MS)
  expect(warnings()).toHaveLength(2)
})

test('a link that stays down after the peer has restarted logs a warning', () => {
  const { peer, retryFor, warnings } = brokenLink()
  peer.stopped = true
  retryFor(60_000)
  peer.stopped = false
  retryFor(2 * LINK_DOWN_WARN_MS)
  expect(warnings()).toHaveLength(1)
})

test('messages discarded after a crash of the peer are a warning', () => {
  const { link, warnings } = brokenLink()
  link.discarded(3, 'incarnation-gone')
  expect(warnings()).toEqual(['warn: Discarded unacknowledged messages for node n2'])
})

test('a refused handshake is logged once while the link retries', () => {
  const { link, warnings } = brokenLink()
  for (const state of ['connecting', 'refused', 'connecting', 'refused'] as const) link.stateChanged(state)
  expect(warnings()).toEqual([expect.stringMatching(/^warn: Node n2 refused the RPC handshake: /)])
})
