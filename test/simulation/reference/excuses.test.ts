/** The checker counts its excuses, and each ends where the manual's promise begins. */
import { expect, test } from 'vitest'
import { Broker } from './model/broker.ts'
import { check } from './model/check.ts'
import { MISSED_UNREAD } from './model/missing.ts'
import type { Settings } from './model/session.ts'
import { parseCase } from './program.ts'
import { judge, newReport, using } from './search.ts'
import { idealVenue } from './targets/ideal.ts'

async function run(program: string, venue = idealVenue(), report = newReport()) {
  const given = parseCase(program)
  return await using(venue, given.shape, 1, (target) => judge(venue, target, given, report))
}

test.each([
  ['across QoS', 'qos=1', [], ['batch reordered across QoS']],
  ['within one delivered QoS', 'qos=0', ['batch out of order'], []],
])('a batch whose messages change places %s', async (_, qos, kinds, excuses) => {
  const { history } = await run(`
    a subscribe topic=t/a
    a subscribe topic=t/b ${qos}
    http batch topic=t/a,t/b qos=1 count=2`)
  const [first, second] = history.connections[0]!.arrivals.splice(0)
  history.connections[0]!.arrivals.push({ ...second!, atMs: first!.atMs }, { ...first!, atMs: second!.atMs })
  const verdict = check(history)
  expect([verdict.differences.map(({ kind }) => kind), verdict.excuses]).toEqual([kinds, excuses])
})

test.each([
  [2_000, [], { 'refused at the quota of queued bytes': 1 }],
  [20_000, ['refused without a limit'], {}],
])('a refusal at 2,000 queued bytes under a quota of %i, with several processes', async (quota, kinds, counts) => {
  const venue = idealVenue(
    class extends Broker {
      constructor(settings: Settings) {
        super({ ...settings, persistentSessionBytesMax: 2_000 })
      }
    },
  )
  const report = newReport()
  const { history } = await run(
    `tenant persistentSessionBytesMax=${quota}
    away crowd topic=t/a qos=1
    b publish topic=t/a qos=1 count=4 bytes=600`,
    venue,
    report,
  )
  history.connections[0]!.process = 'another'
  expect(check(history).differences.map(({ kind }) => kind)).toEqual(kinds)
  expect(report.excusedByChecker).toEqual(counts)
})

test.each([
  ['its last publish', 2, [], ['dropped under a rate after its connection ended']],
  ['a publish before one that arrived', 1, [expect.stringContaining('missing')], []],
])('under a rate, a connection that has a successor loses %s', async (_, index, kinds, excuses) => {
  const { history } = await run(`
    tenant inboundMessagesPerSecondMax=10
    s subscribe topic=t/a
    c publish topic=t/a count=3
    c leave
    c connect
    c publish topic=t/b qos=1`)
  history.connections[0]!.arrivals.splice(index, 1)
  const verdict = check(history)
  expect([verdict.differences.map(({ kind }) => kind), verdict.excuses]).toEqual([kinds, excuses])
})

test.each([
  ['stop-reads', 0, MISSED_UNREAD],
  ['stop-reads', 1, 'missing message in a group'],
  ['stop-acks', 0, 'missing message in a group'],
])("after a member's %s, a group's lost message at QoS %i is a %s", async (stall, qos, kind) => {
  const { history } = await run(`
    a subscribe topic=$share/g/t/a qos=1
    a ${stall}
    b publish topic=t/a qos=${qos}`)
  history.connections[0]!.arrivals.length = 0
  expect(check(history).differences.map(({ kind }) => kind)).toEqual([kind])
})

test('a star in a topic is the number of the message', async () => {
  const { history, labels } = await run('a publish topic=t/r/* qos=1 retain count=2')
  const { arrivals } = history.connections.at(-1)!
  expect(arrivals.map(({ topic, payload }) => `${topic}: ${labels.get(payload)}`)).toEqual([
    't/r/1: message 1 of step 1',
    't/r/2: message 2 of step 1',
  ])
})
