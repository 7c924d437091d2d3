/** Responses with which the Kafka library alone would throw in a timer, spin, or use unbounded memory or CPU. */
import { createRecordsBatch, Writer } from '@platformatic/kafka'
import { expect, onTestFinished, test, vi } from 'vitest'
import { type Clock, systemClock } from '../../../../src/base/time/clock.ts'
import { withServer } from '../../../faults/fuzz/mock-server.ts'
import {
  type Api,
  fetchReply,
  joinReply,
  kafkaServer,
  NONCE,
  PRODUCE_REPLY,
  runConnector,
  type Script,
  sasl,
  saslReply,
  syncReply,
  versionsReply,
} from '../../../faults/fuzz/targets/kafka-replies.ts'

const PATIENT = { timeoutMs: 600_000 }
const never = (): Promise<never> => new Promise(() => {})
const failure = (script: Script, options = {}): Promise<void> =>
  withServer(kafkaServer(script), (port) => runConnector(port, { ...PATIENT, ...options }, never))

/** A version, a list of 2^31 - 1 strings, and a length that moves the reader back to itself. */
const ENDLESS_LIST = Buffer.from('00007ffffffffffe', 'hex')
/** The same for a list of topics with their partitions. */
const ENDLESS_PARTITIONS = Buffer.from('00007fffffff000000000000fffa', 'hex')
const PARTITIONS = Writer.create().appendInt16(0).appendInt32(1).appendString('t', false).appendInt32(200_000)
const MANY_PARTITIONS = PARTITIONS.append(Buffer.alloc(800_000)).buffer
/** A subscription of version 1 without topics and user data. The partitions that the member owns follow it. */
const SUBSCRIPTION = Buffer.from('000100000000ffffffff', 'hex')
const owning = (list: Buffer): Buffer => joinReply(Buffer.concat([SUBSCRIPTION, list.subarray(2)]))
const MEMBER_ID_REQUIRED = 79

test.each<[string, Script]>([
  ['it lists no APIs', { replies: { apiVersions: Buffer.from('00000100000000', 'hex') } }],
  ['it has a negative length', { replies: { joinGroup: joinReply(ENDLESS_LIST) } }],
  ['it has a negative length', { replies: { syncGroup: syncReply(ENDLESS_LIST) } }],
  ['it has a negative length', { replies: { metadata: Buffer.from('ffffffff0f', 'hex') } }],
  ['more than 100000 entries', { replies: { syncGroup: syncReply(MANY_PARTITIONS) } }],
  ['more than 100000 entries', { replies: { joinGroup: owning(MANY_PARTITIONS) } }],
  ['it has a negative length', { replies: { joinGroup: owning(ENDLESS_PARTITIONS) } }],
  ['advertises an invalid address (check advertised.listeners)', { advertisedPort: 70_000 }],
])('the connection fails with "%s"', async (cause, script) => {
  await expect(failure(script)).rejects.toThrow(cause)
})

test.each([
  // The count is 2^31 - 2. The second entry has a negative length, which moves the reader back into the first.
  ['apiVersions', versionsReply(), 'ffffffff07 010000000000 f7ffffff0f'],
  ['produce', PRODUCE_REPLY, 'ffffffff07 0000000001000000000000 00000000f2ffffff0f'],
] as const)('an endless list in a tagged field of %s is skipped', async (api, reply, hex) => {
  const field = Buffer.from(hex.replaceAll(' ', ''), 'hex')
  const replies = { [api]: Buffer.concat([reply, Buffer.of(1, 0, field.length), field]) }
  await withServer(kafkaServer({ replies }), (port) => runConnector(port, PATIENT, async () => {}))
})

test.each([
  ['2.3', { metadata: 8, findCoordinator: 2, fetch: 11 }, 'Metadata'],
  ['2.8', { findCoordinator: 3, fetch: 12 }, 'FindCoordinator'],
  ['3.0', { fetch: 12 }, 'Fetch'],
])('Kafka %s is reported as too old', async (_release, versions, api) => {
  await expect(failure({ replies: { apiVersions: versionsReply(versions) } })).rejects.toThrow(
    new RegExp(`Kafka 3.1 or later is required: the server supports ${api} only up to version`),
  )
})

test.each([
  ['the same member id', 0],
  ['a new member id', 1],
])('a join that is refused again and again with %s ends', async (_what, step) => {
  let id = 0
  const replies = {
    get joinGroup() {
      id += step
      return joinReply(Buffer.alloc(10), MEMBER_ID_REQUIRED, `m${id}`)
    },
  }
  await expect(failure({ replies })).rejects.toThrow('join of group g failed: MEMBER_ID_REQUIRED')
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

test('a throttled fetch is followed by a pause of that length', async () => {
  const requests: Api[] = []
  const pause = Promise.withResolvers<void>()
  const after = (delayMs: number) => {
    if (delayMs === 77_000) pause.resolve()
    return () => {}
  }
  const clock: Clock = Object.create(systemClock, { monotonic: { value: () => 0 }, after: { value: after } })
  const fetch = fetchReply(createRecordsBatch([{ topic: 't', value: Buffer.from('v') }]).buffer)
  fetch.writeInt32BE(77_000)
  const server = kafkaServer({ replies: { fetch }, onRequest: (api) => requests.push(api) })
  await withServer(server, (port) => runConnector(port, PATIENT, () => pause.promise, { clock }))
  expect(requests.filter((api) => api === 'fetch')).toHaveLength(1)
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
