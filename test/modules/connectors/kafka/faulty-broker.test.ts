/** Responses with which the Kafka library alone would throw in a timer, spin, or use unbounded memory or CPU. */
import { Writer } from '@platformatic/kafka'
import { expect, onTestFinished, test, vi } from 'vitest'
import { type Clock, systemClock } from '../../../../src/base/time/clock.ts'
import { withServer } from '../../../faults/fuzz/mock-server.ts'
import {
  type Api,
  fetchReply,
  joinReply,
  kafkaServer,
  NONCE,
  runConnector,
  type Script,
  sasl,
  saslReply,
  syncReply,
} from '../../../faults/fuzz/targets/kafka-replies.ts'

const PATIENT = { timeoutMs: 600_000 }
const never = (): Promise<never> => new Promise(() => {})
const failure = (script: Script, options = {}): Promise<void> =>
  withServer(kafkaServer(script), (port) => runConnector(port, { ...PATIENT, ...options }, never))

/** A version, a list of 2^31 - 1 strings, and a length that moves the reader back to itself. */
const ENDLESS_LIST = Buffer.from('00007ffffffffffe', 'hex')
const PARTITIONS = Writer.create().appendInt16(0).appendInt32(1).appendString('t', false).appendInt32(200_000)
const MEMBER_ID_REQUIRED = 79

test.each<[string, Script]>([
  ['it lists no APIs', { replies: { apiVersions: Buffer.from('00000100000000', 'hex') } }],
  ['it has a negative length', { replies: { joinGroup: joinReply(ENDLESS_LIST) } }],
  ['it has a negative length', { replies: { syncGroup: syncReply(ENDLESS_LIST) } }],
  ['it has a negative length', { replies: { metadata: Buffer.from('ffffffff0f', 'hex') } }],
  ['more than 100000 entries', { replies: { syncGroup: syncReply(PARTITIONS.append(Buffer.alloc(800_000)).buffer) } }],
  ['advertises an invalid address (check advertised.listeners)', { advertisedPort: 70_000 }],
])('the connection fails with "%s"', async (cause, script) => {
  await expect(failure(script)).rejects.toThrow(cause)
})

test('a join that is refused again and again ends', async () => {
  const replies = { joinGroup: joinReply(Buffer.alloc(10), MEMBER_ID_REQUIRED) }
  await expect(failure({ replies })).rejects.toThrow('not joined in 100 attempts')
})

test.each([
  [`r=${NONCE}x,s=AA==,i=2000000000`, 'more than 1000000 SCRAM iterations'],
  [`i=2000000000,r=${NONCE}x,s=AA==`, 'more than 1000000 SCRAM iterations'],
  [`r=${NONCE}x,s=AA==,i=4096,i=+2000000000`, 'more than 1000000 SCRAM iterations'],
  ['x'.repeat(1 << 20), 'its SASL message has more than 4096 bytes'],
])('SCRAM challenge %# is refused before it costs time', async (challenge, cause) => {
  const replies = { saslAuthenticate: saslReply(challenge) }
  await expect(failure({ replies }, sasl('SCRAM-SHA-256'))).rejects.toThrow(cause)
})

test.each([
  [1n, 800],
  [2n ** 62n, (2 ** 31 - 1) * 0.8],
])('a session of %i ms is renewed after %d ms', async (lifetimeMs, delayMs) => {
  const timers = vi.spyOn(globalThis, 'setTimeout')
  onTestFinished(() => timers.mockRestore())
  const server = kafkaServer({ replies: { saslAuthenticate: saslReply('', lifetimeMs) } })
  await withServer(server, (port) => runConnector(port, { ...PATIENT, ...sasl('PLAIN') }, async () => {}))
  expect(timers.mock.calls.map(([, ms]) => ms)).toContain(delayMs)
})

test('a fetch that returns nothing immediately is followed by a pause', async () => {
  const requests: Api[] = []
  let paused = (): void => {}
  const pause = new Promise<void>((resolve) => (paused = resolve))
  const clock: Clock = Object.create(systemClock, {
    monotonic: { value: () => 0 },
    after: {
      value(delayMs: number) {
        if (delayMs === 250) paused()
        return () => {}
      },
    },
  })
  const server = kafkaServer({
    replies: { fetch: fetchReply(Buffer.alloc(0)) },
    onRequest: (api) => requests.push(api),
  })
  await withServer(server, (port) => runConnector(port, PATIENT, () => pause, { clock }))
  expect(requests.filter((api) => api === 'fetch')).toHaveLength(1)
})
