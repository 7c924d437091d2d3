import { readFileSync } from 'node:fs'
import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { QueueFull } from '../../../../src/domain/refusals.ts'
import { encodePacket } from '../../../../src/mqtt/codec/index.ts'
import { BACKPRESSURE_REASONS, type BackpressureReason } from '../../../../src/mqtt/connection/backpressure.ts'
import { useThresholds } from '../../../simulation/reference/thresholds.ts'
import { identityOf } from '../session/values.ts'
import { Gate } from './fake-services.ts'
import { type Client, Harness, type HarnessOptions } from './harness.ts'

interface Case extends HarnessOptions {
  /** The number of QoS 1 publishes, and the payload size of each. */
  count: number
  bytes?: number
  /** The number of persistent subscribers. */
  sessions?: number
  queue?: string
  /** A message to more sessions is a broadcast. */
  sessionsMax?: number
  /** Like `cause`, but before the publisher connects. */
  before?(broker: Harness): () => void
  /** Creates the cause, and returns a function that removes it. Without it, the cause passes with time. */
  cause?(broker: Harness, publisher: Client): Promise<() => void> | (() => void)
}

const { tenant } = identityOf()
const decisions = new Gate()

function shut(gate: Gate): () => void {
  gate.shut()
  return () => gate.open()
}

const stallStorage = ({ inbox }: Harness) => shut(inbox.inserts)

function fillQueue({ inbox }: Harness): () => void {
  const space = new Gate()
  const full = new QueueFull('s0', true)
  full.wait = (retry) => {
    space.enter(retry)
    return () => {}
  }
  Object.assign(inbox.fullQueues, { watches: () => true, refusal: () => (space.isShut ? full : null) })
  return shut(space)
}

const CASES: Record<BackpressureReason, Case> = {
  // The client also reaches its in-flight limit, which is only an effect.
  'queue-full': { count: 20, options: { inFlight3Max: 8 }, queue: 's0', cause: fillQueue },
  'tenant-rate': { count: 30, settings: { inboundMessagesPerSecondMax: 10 } },
  'client-rate': { count: 30, settings: { publishesPerSecondMax: 10 } },
  authorization: {
    count: 2,
    auth: {
      authenticate() {
        const permissions = {
          ...identityOf().permissions,
          all: false,
          subscribe: () => true,
          publish: () => decisions.pass().then(() => true),
        }
        return { result: 'accepted', identity: { ...identityOf(), permissions } }
      },
    },
    cause: () => shut(decisions),
  },
  'routing-table': {
    count: 2,
    cause({ dist }) {
      const lease = new Gate()
      vi.spyOn(dist, 'hasMatchLease').mockImplementation(() => !lease.isShut)
      vi.spyOn(dist, 'awaitMatchLease').mockImplementation((_tenant, _bytes, done) => lease.enter(() => done(null)))
      return shut(lease)
    },
  },
  'earlier-connection': {
    count: 2,
    before: ({ router }) => router.calls.hold(tenant, 'publisher', () => {}),
  },
  broadcast: { count: 3, sessions: 3, sessionsMax: 2, cause: stallStorage },
  'storage-quota': { count: 3, bytes: 60_000, settings: { persistentSessionBytesMax: 1 << 20 }, cause: stallStorage },
  'heavy-publish': {
    count: 1_030,
    sessions: 12,
    // The first outcome ends the wait of a new burst.
    async cause(broker, publisher) {
      publisher.send(publisher.publishOf('t', Buffer.alloc(1), { qos: 1 }))
      await publisher.expect('puback')
      return stallStorage(broker)
    },
  },
  // Two other clients' incomplete packets use up the memory, and a third has the turn.
  memory: {
    count: 2,
    bytes: 200 * 1024,
    options: { heldBytesMax: 1024 * 1024 },
    async cause(broker, publisher) {
      const others = [await broker.connect(), await broker.connect(), await broker.connect()]
      for (const other of others) {
        other.transport.send(encodePacket(other.publishOf('large', Buffer.alloc(280 * 1024)), 5).subarray(0, -1))
        await broker.settle()
      }
      const send = publisher.transport.send.bind(publisher.transport)
      publisher.transport.send = (bytes) => [bytes.subarray(0, 20_000), bytes.subarray(20_000)].forEach(send)
      return () => others.map(({ transport }) => transport.close())
    },
  },
  'tenant-writes': { count: 20, router: { pendingBytesMax: 8 * 1024 }, cause: stallStorage },
  'client-writes': { count: 12, bytes: 100 * 1024, settings: { durability: 'none' }, cause: stallStorage },
  burst: { count: 40, cause: stallStorage },
  'in-flight': { count: 20, options: { inFlight3Max: 8 }, cause: stallStorage },
}

async function provoke({ count, bytes = 1, sessions = 1, sessionsMax, before, cause, ...options }: Case) {
  if (sessionsMax) onTestFinished(useThresholds({ broadcastSessionsMax: sessionsMax }))
  const broker = await new Harness(options).start()
  broker.quotas.start()
  for (let i = 0; i < sessions; i++)
    await broker.subscriber('t', 1, { clientId: `s${i}`, version: 4, cleanStart: false })
  const end = before?.(broker)
  const publisher = await broker.connect({ version: 4, clientId: 'publisher' })
  const relieve = end ?? (await cause?.(broker, publisher))
  publisher.send(...Array.from({ length: count }, () => publisher.publishOf('t', Buffer.alloc(bytes), { qos: 1 })))
  await broker.settle()
  const shown = () => broker.server.sessions.find(tenant, publisher.id)!.backpressure
  /** Returns the series of a metric that are not 0. */
  const metric = (name: string) =>
    Object.fromEntries(
      BACKPRESSURE_REASONS.map((reason) => [
        reason,
        broker.metric(`flockmq_mqtt_backpressure_${name}`, { reason }),
      ]).filter(([, value]) => value !== 0),
    )
  return { broker, publisher, relieve, shown, metric }
}

describe.each(BACKPRESSURE_REASONS)('the reason %s', (reason) => {
  const { count, queue = null } = CASES[reason]

  test('is reported while it holds a publisher, whose publishes are all acknowledged afterwards', async () => {
    const { broker, publisher, relieve, shown, metric } = await provoke(CASES[reason])
    await broker.run(300)
    expect(shown()).toMatchObject({ reason, queue })
    expect(metric('clients')).toEqual({ [reason]: 1 })
    expect(metric('seconds_total')).toEqual({ [reason]: expect.closeTo(0.3) })
    expect(publisher.arrived().length).toBeLessThan(count)
    relieve?.()
    await broker.pass(4_000)
    expect(publisher.arrived().map(({ type }) => type)).toEqual(Array(count).fill('puback'))
    expect(shown()).toBeNull()
    expect(metric('clients')).toEqual({})
  })

  test('stops counting a client that is disconnected', async () => {
    const { broker, publisher, relieve, metric } = await provoke(CASES[reason])
    void broker.server.sessions.end(tenant, publisher.id, null)
    expect(metric('clients')).toEqual({})
    relieve?.()
    await broker.pass(600)
    expect(metric('clients')).toEqual({})
  })
})

test('publishes that waited for a queue can be held for another reason, while pings are still read', async () => {
  const given = { ...CASES['tenant-writes'], cause: (broker: Harness) => fillQueue(broker) }
  const { broker, publisher, relieve, shown } = await provoke(given)
  const resumeStorage = stallStorage(broker)
  relieve!()
  await broker.settle()
  expect(shown()).toMatchObject({ reason: 'tenant-writes', queue: null })
  expect(broker.inbox.inserted).toHaveLength(9)
  publisher.send({ type: 'pingreq' })
  await publisher.expect('pingresp')
  resumeStorage()
  await broker.until(() => publisher.arrived().length === given.count)
  expect(shown()).toBeNull()
})

test('the manual lists the reasons in the order of their precedence', () => {
  const manual = readFileSync(new URL('../../../../docs/repair/overload.md', import.meta.url), 'utf8')
  const section = manual.split(/^## /m).find((text) => text.startsWith('Backpressure\n'))!
  const rows = section.matchAll(/^\| `([a-z-]+)` \|/gm)
  expect([...rows].map(([, reason]) => reason)).toEqual(BACKPRESSURE_REASONS)
})
