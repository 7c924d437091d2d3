import { beforeEach, expect, test } from 'vitest'
import type { Allowance, InboxLimits, SessionHandle } from '../../../src/inbox/index.ts'
import {
  decodeQueueState,
  encodeQueueState,
  newQueueState,
  toQueueLimits,
} from '../../../src/inbox/queue/store/queue-record.ts'
import { decodeCommands, encodeCommands } from '../../../src/inbox/store/codec.ts'
import type { Command } from '../../../src/inbox/store/tables.ts'
import { LIMITS, message, TENANT, toTarget, World } from './harness.ts'

const limits: InboxLimits = { ...LIMITS, messagesMax: 2, bytesMax: 1_000, dropPolicy: 'refuse', queueQos0: false }
let world: World
let owner: SessionHandle

beforeEach(async () => {
  world = new World().start()
  owner = await world.owner('a', { limits })
})

function insert(allowance?: Allowance, payload = 'x'): Promise<unknown> {
  const request = { message: message(payload), targets: [toTarget(owner, 1)], dedup: null, allowance }
  return new Promise((resolve) =>
    world.inbox.insert(TENANT, request, (error, results) => resolve(error ?? results![0])),
  )
}
const fill = () => Promise.all([insert(), insert(), insert()])
const depth = async () => (await world.inbox.queued(owner))!.messages
const resize = (messagesMax: number) => world.inbox.setLimits(owner, { ...limits, messagesMax })

test('a queue waits for an unconfirmed refusal until its deadline, and the node notices when it accepts again', async () => {
  expect(await fill()).toEqual(['ok', 'ok', 'full'])
  world.inbox.fullQueues.add(owner)
  await resize(10)
  expect(await insert()).toBe('full')
  await world.advance(4_950)
  expect(world.inbox.fullQueues.has(owner)).toBe(true)
  expect(await insert('reserve')).toBe('ok')
  await world.advance(100)
  expect(world.inbox.fullQueues.has(owner)).toBe(false)
  expect(await insert()).toBe('ok')
})

test('a message in flight cannot overtake a refused one, and the queue accepts as soon as both are confirmed', async () => {
  await Promise.all([insert(), insert()])
  const request = { message: message('x'), targets: [toTarget(owner, 1)], dedup: null, refused: () => {} }
  const send = () => new Promise((resolve) => world.inbox.insert(TENANT, request, (_, results) => resolve(results![0])))
  expect(await Promise.all([send(), resize(10), send()])).toEqual(['full', undefined, 'full'])
  expect(await send()).toBe('ok')
})

test('a node remembers at most 256 full queues of a tenant that have no publisher', async () => {
  const owners = await Promise.all(Array.from({ length: 300 }, (_, i) => world.owner(`c${i}`, { limits })))
  await world.insert('x'.repeat(1_000), owners)
  for (const each of owners) world.inbox.fullQueues.add(each)
  await world.advance(61_000)
  expect(owners.filter((each) => world.inbox.fullQueues.has(each))).toHaveLength(256)
})

test('a large message and its copies are stored whole, and a lower limit drops nothing', async () => {
  const copy = { qos: 1, retain: false, subscriptionIds: [] } as const
  expect(await world.insert('x'.repeat(5_000), [{ ...toTarget(owner, 1), copies: [copy, copy] }])).toEqual(['ok'])
  await resize(1)
  expect([await insert(), await depth(), world.drops]).toEqual(['full', 3, []])
})

test('a refused QoS 2 message is no duplicate, and a stored one is not refused', async () => {
  const send = async (number: number) => (await world.insert('x', [owner], 2, { publisher: owner.inbox, number }))[0]
  expect(await Promise.all([1, 2, 3, 2].map(send))).toEqual(['ok', 'ok', 'full', 'repeated'])
  await resize(3)
  await world.advance(5_000)
  expect(await send(3)).toBe('ok')
})

test('the reserve is bounded, but an acknowledged message is always stored', async () => {
  await fill()
  for (let i = 0; i < 8; i++) expect(await insert('reserve', 'x'.repeat(8 * 1024 * 1024 + 200))).toBe('ok')
  expect([await insert('reserve'), await insert('any'), await depth()]).toEqual(['full', 'overfull', 11])
})

test("above the tenant's quota, only a refusing queue requests a retry", async () => {
  expect(await insert('none')).toBe('full')
  await world.inbox.setLimits(owner, LIMITS)
  expect([await insert('none'), await depth()]).toEqual(['dropped', 0])
})

test('an earlier connection cannot change the limits', async () => {
  await world.owner('a', { limits })
  await resize(10)
  expect(await fill()).toEqual(['ok', 'ok', 'full'])
})

test('the formats are frozen', () => {
  const key = Buffer.from('k')
  const entry = {
    qos: 1,
    retain: false,
    standing: false,
    subscriptionIds: [],
    message: message('x'),
    dedup: null,
  } as const
  const commands: Command[] = [
    { type: 'set-limits', key, incarnation: 1, connection: 'c', limits },
    { type: 'confirm-refusal', key, incarnation: 1 },
    ...(['reserve', 'any', 'none'] as const).map(
      (allowance) => ({ type: 'insert', key, incarnation: 1, ...entry, allowance }) as const,
    ),
  ]
  const bytes = Buffer.from(encodeCommands(commands))
  expect(bytes.toString('hex')).toMatchInlineSnapshot(
    `"01011b01014318bcfe56800000ffffffff000100010000000000007470780524016b01016302e807040a26016b0100016b030100050000016b030100090000016b0301000d00"`,
  )
  expect(Buffer.from(encodeCommands(decodeCommands(bytes)))).toEqual(bytes)
  const queue = { ...newQueueState(1, toQueueLimits(limits)), refusingUntilMs: 2, unconfirmedRefusals: 3 }
  expect(Buffer.from(encodeQueueState(queue)).toString('hex')).toMatchInlineSnapshot(
    `"010a3ff00000000000004000000000000000408f4000000000003ff00000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000400000000000000000000003"`,
  )
  expect(decodeQueueState(encodeQueueState(queue))).toEqual(queue)
})
