import { afterEach, expect, test } from 'vitest'
import { seededRandom } from '../../../../src/base/time/clock.ts'
import type { MatchMessage } from '../../../../src/kv/lease/index.ts'
import { LeaseLinks } from '../../../../src/kv/remote/lease-links.ts'
import { bytesCodec, CHANNEL } from '../../../../src/rpc/index.ts'
import { until } from '../../../support/wait.ts'
import { introduce, startNode, stopAll } from '../../rpc/rig.ts'

afterEach(stopAll)

const who = { holder: 'n1', incarnation: 2 ** 50 + 1 }
const MESSAGES: MatchMessage[] = [
  { type: 'request', request: { ...who, sequence: 7, applied: 2 ** 40, version: 3 } },
  { type: 'answer', answer: { type: 'granted', ...who, sequence: 7, index: 12, forMs: 1470.29 } },
  { type: 'answer', answer: { type: 'refused', ...who, sequence: 8, reason: 'not-ready' } },
  { type: 'answer', answer: { type: 'refused', ...who, sequence: 9, reason: 'version' } },
  { type: 'answer', answer: { type: 'refused', ...who, sequence: 9, reason: 'fenced' } },
  { type: 'applied', report: { ...who, applied: 13 } },
]

async function pair() {
  const [a, b] = [await startNode('a'), await startNode('b')]
  introduce(a, b)
  const [out, into] = [new LeaseLinks(a.peers), new LeaseLinks(b.peers)]
  const notifications: unknown[] = []
  for (const kind of ['match', 'node'] as const) {
    into.attach(kind, (from, range, message) => notifications.push([from, kind, range, message]))
  }
  return { a, b, out, into, notifications }
}

test('messages of all kinds arrive, in one frame per loop iteration', async () => {
  const { a, b, out, notifications } = await pair()
  const frames: Uint8Array[] = []
  const { send } = a.peers
  a.peers.send = (to, channel, message) => {
    frames.push(message as Uint8Array)
    return send.call(a.peers, to, channel, message)
  }
  for (const message of MESSAGES) {
    out.send(b.id, 'match', 'r1', message)
    out.send(b.id, 'node', 'range ü', message)
  }
  await until('all arrive', () => notifications.length === 12)
  expect(notifications).toEqual(
    MESSAGES.flatMap((message) => [
      ['a', 'match', 'r1', message],
      ['a', 'node', 'range ü', message],
    ]),
  )
  expect(frames).toHaveLength(1)
})

test('rejected messages and undecodable frames are counted', async () => {
  const { a, b, out, into, notifications } = await pair()
  out.send('nobody' as typeof b.id, 'match', 'r1', MESSAGES[0]!)
  await until('it is counted', () => out.refused === 1)
  const frames: Buffer[] = []
  const { send } = a.peers
  a.peers.send = (to, channel, message) => {
    frames.push(Buffer.from(message as Uint8Array))
    return send.call(a.peers, to, channel, message)
  }
  for (const message of MESSAGES) out.send(b.id, 'match', 'r1', message)
  await until('all arrive', () => notifications.length === 6)
  const raw = { type: 'message', number: CHANNEL.lease, name: 'lease', kind: 'raft', message: bytesCodec } as const
  const [good] = frames
  const random = seededRandom(1)
  const bad = [Buffer.alloc(0), Buffer.from([9]), good!.subarray(0, -1), Buffer.concat([good!, Buffer.from([0])])]
  for (const frame of bad) send.call(a.peers, b.id, raw, frame)
  await until('all are counted', () => into.malformed === bad.length)
  // No input may cause an exception.
  for (let i = 0; i < 500; i++) {
    const changed = Buffer.from(good!)
    for (let j = 0; j <= random.below(3); j++) changed[random.below(changed.length)] = random.below(256)
    send.call(a.peers, b.id, raw, changed)
  }
  out.send(b.id, 'node', 'last', MESSAGES[0]!)
  await until('the last arrives', () => notifications.some((line) => (line as string[])[2] === 'last'))
})
