import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { THRESHOLD_DEFAULTS } from '../../../src/domain/thresholds.ts'
import { Receipts } from '../../../src/mqtt/forward/receipts.ts'
import { CleanBroadcasts } from '../../../src/mqtt/routing/broadcast/clean-broadcasts.ts'
import { RUNS_LONG_TESTS } from '../../suite/long.ts'
import { gatesOfRelease } from '../../support/released-gates.ts'
import { onCommand } from '../world/bugs.ts'
import type { Feature } from './generate.ts'
import { HARD_PROGRAMS } from './hard-programs.ts'
import { parseCase } from './program.ts'
import { judge, newReport, provoke, runSeed, using } from './search.ts'
import { SIMULATED, simulatedVenue } from './targets/simulated.ts'

/**
 * Seeds, with the features that all their programs use. Together they must cross every threshold. If a change of timing
 * makes them miss one, `npm run model -- --from N --seeds 1` shows whether another seed crosses it.
 */
const SEEDS: [seed: number, features: Feature[]][] = [
  ...Array.from({ length: 14 }, (_, i): [number, Feature[]] => [i + 6, []]),
  [33, []],
  [29, ['retained', 'pipelining']],
  [40, ['retained', 'pipelining']],
  [41, ['retained', 'pipelining']],
  [44, []],
  [93, []],
]
const PROGRAMS = 20
/** Each run of a program has another timing. */
const TRIES = 10
const HARD_PROGRAM_TRIES = RUNS_LONG_TESTS ? TRIES : 5

/** Random programs cross `groupQos0HoldMsMax`, `sessionLookupsMax` and `receiptMsMax` too rarely for these few seeds. */
const RARE_PATHS = [
  parseCase(`
  cluster nodes=3 clientMs=0.3 sessionLookupsMax=1
  a connect cleanStart at=1 wait=no
  b connect cleanStart at=1 wait=no
  c connect cleanStart at=1 wait=no
  d connect cleanStart at=1 wait=no
  e connect cleanStart at=1 wait=no
  f connect cleanStart at=1`),
  parseCase(`
  cluster firstWindowLimit=4 groupQos0HoldMsMax=20
  a connect session=600
  a subscribe topic=$share/g/t/a qos=1
  a stop-acks
  b publish topic=t/a qos=1 count=10
  b publish topic=t/a`),
  parseCase(`
  cluster nodes=3 workers=2 receiptMsMax=1
  a connect at=1
  a subscribe topic=t/a qos=1
  b connect at=2
  b publish topic=t/a qos=1 count=200 ms=2`),
]

test('random programs take every path, and do not differ from the model', async () => {
  const report = newReport()
  for (const [seed, features] of SEEDS) await runSeed({ ...SIMULATED, features }, seed, PROGRAMS, report)
  for (const given of RARE_PATHS) {
    const outcome = await using(SIMULATED, given.shape, 1, (target) => judge(SIMULATED, target, given, report))
    expect(outcome.differences).toEqual([])
  }
  const unexpected = [...report.findings].flatMap(([kind, findings]) =>
    findings.map(
      ({ seed, index, difference }) =>
        `${kind}: ${difference.client} ${difference.detail} (--from ${seed} --show ${index})`,
    ),
  )
  expect(unexpected).toEqual([])
  expect(Object.keys(THRESHOLD_DEFAULTS).filter((name) => !report.crossings[name])).toEqual([])
})

test.each(HARD_PROGRAMS.map(({ kind, cause, program }) => [kind, cause, program]))(
  'no %s, as if %s',
  async (_kind, _cause, program) => {
    const given = parseCase(program)
    const outcome = await using(SIMULATED, given.shape, 1, (target) =>
      provoke(SIMULATED, target, given, () => true, HARD_PROGRAM_TRIES),
    )
    expect(outcome?.differences).toBeUndefined()
  },
)

test("a session's writes stay pipelined between its QoS 0 copies of another topic", async () => {
  const given = parseCase(`
    cluster nodes=3 diskMs=40
    a connect session=600 receiveMaximum=1000
    a subscribe topic=t/a qos=1
    a subscribe topic=t/b
    b publish topic=t/a,t/b qos=1 count=200`)
  const { history, differences } = await using(SIMULATED, given.shape, 1, (target) => judge(SIMULATED, target, given))
  const { requests } = history.connections.find(({ client }) => client === 'b')!
  expect(differences).toEqual([])
  // One commit for each pair would take more than 4 s of simulated time.
  expect(requests.at(-1)!.respondedMs - requests[0]!.sentMs).toBeLessThan(1_000)
})

test('a batch at alternating QoS takes no longer than a sorted one', async () => {
  const tookMs = async (topics: string[]) => {
    const given = parseCase(`
      cluster workers=2 diskMs=40
      a connect session=600 receiveMaximum=1000 at=1
      a subscribe topic=t/a qos=1
      a subscribe topic=t/b
      http batch topic=${topics} qos=1 count=60`)
    const { history, differences } = await using(SIMULATED, given.shape, 1, (target) => judge(SIMULATED, target, given))
    const { arrivals } = history.connections.find(({ client }) => client === 'a')!
    expect([differences, arrivals.length]).toEqual([[], 60])
    return arrivals.at(-1)!.atMs - history.batches[0]!.requests[0]!.sentMs
  }
  const sortedMs = await tookMs([...Array(30).fill('t/b'), ...Array(30).fill('t/a')])
  // The margin is one commit.
  expect(await tookMs(['t/a', 't/b'])).toBeLessThan(sortedMs + 40)
})

async function arrivalsOf(client: string, program: string) {
  const given = parseCase(program)
  const { history } = await using(SIMULATED, given.shape, 1, (target) => judge(SIMULATED, target, given))
  return history.connections.filter((each) => each.client === client).map(({ arrivals }) => arrivals)
}

// The checker cannot know which messages were in flight when a connection ended.
test('the unsent messages that retained ones have overtaken still expire, also after another connection', async () => {
  const connections = await arrivalsOf(
    'a',
    `
    cluster diskMs=40 clientMs=0.3 firstWindowLimit=4 batchWindowLimit=8 retainedPageMessages=2 queuedRetainedMessagesMax=2
    b publish topic=t/r/1,t/r/2,t/r/3,t/r/4,t/r/5,t/r/6 qos=1 retain count=6
    a connect version=4 session=600
    a subscribe topic=t/a qos=1
    a stop-acks
    a subscribe topic=t/r/# qos=1
    b publish topic=t/a qos=1 count=30 expiry=4
    b sleep ms=700
    a leave
    a connect version=4 session=600
    a leave
    b sleep ms=5000
    a connect version=4 session=600`,
  )
  const [first, second, last] = connections.map((arrivals) => arrivals.filter(({ topic }) => topic === 't/a'))
  expect(first!.length).toBeLessThan(30)
  expect(last!.length).toBe(Math.max(first!.length, second!.length))
  expect(last!.every(({ dup }) => dup)).toBe(true)
})

// The checker excuses a retained message that a full queue may have dropped, on every connection.
test('the next connection gets a retained message that a full queue has dropped after the SUBACK', async () => {
  const connections = await arrivalsOf(
    'b',
    `
    cluster nodes=3 diskMs=40 clientMs=0.3
    tenant queueMessagesMax=2 queueDropPolicy=newest
    a connect at=1
    b connect session=600 at=1
    b publish topic=t/a qos=1 retain
    b subscribe topic=t/+ qos=1
    a publish topic=t/b qos=1 count=2
    b sleep ms=3000
    b connect session=600`,
  )
  expect(connections.map((arrivals) => arrivals.map(({ topic }) => topic))).toEqual([['t/b', 't/b'], ['t/a']])
})

// The checker reports every response of such a slow disk as late.
test('a quick return drops no QoS 2 publish that only waits for a slow disk', async () => {
  const [arrivals] = await arrivalsOf(
    's',
    `
    cluster diskMs=1500
    s subscribe topic=t/a qos=2
    c connect session=600
    c publish topic=t/b qos=2 wait=no
    c sleep ms=10
    c publish topic=t/a qos=2 count=3 wait=no
    c leave wait=no
    c sleep ms=10
    c connect session=600 cleanStart`,
  )
  expect(arrivals!.length).toBe(3)
})

test('a QoS 0 message passes an exhausted window only while the acknowledgement is unread', async () => {
  const outcomeWith = async (limit: string) => {
    const given = parseCase(`
      cluster broadcastSessionsMax=2 ${limit}
      tenant persistentFanoutBytesPerSecondMax=2000
      away crowd topic=t/a count=3
      b connect receiveMaximum=1
      b subscribe topic=t/a qos=1
      b publish topic=t/a count=20 bytes=100
      e publish topic=t/a qos=1 count=2 bytes=100
      e publish topic=t/a qos=1
      e publish topic=t/a`)
    const report = newReport()
    await using(SIMULATED, given.shape, 1, async (target) => {
      for (let i = 0; i < TRIES; i++) expect((await judge(SIMULATED, target, given, report)).differences).toEqual([])
    })
    return Object.keys(report.excused)
  }
  expect(await outcomeWith('heldPacketsMax=3')).toEqual(['heldPacketsMax'])
  expect(await outcomeWith('')).toEqual([])
})

test.each([
  ['is withdrawn by an unread DISCONNECT', 'c leave'],
  ['is due after a takeover', 'c ping wait=no\nc sleep ms=300'],
  ['is due after a reset', 'c leave how=reset'],
])('with the gates held, a CONNECT does not wait for a rate if the will %s', async (_, end) => {
  const held = simulatedVenue({ gates: gatesOfRelease('0.8.0') })
  const given = parseCase(`
    tenant persistentFanoutBytesPerSecondMax=2000
    away crowd topic=t/# count=20
    c connect session=600 will=t/w
    c subscribe topic=t/x wait=no
    c publish topic=t/a qos=1 count=6 bytes=100 wait=no
    c sleep ms=300
    c publish topic=t/b bytes=100
    ${end}
    c connect session=600`)
  const { differences } = await using(held, given.shape, 1, (target) => judge(held, target, given))
  expect(differences).toEqual([])
})

test('a filter may match beside a later one until its UNSUBACK', async () => {
  const given = parseCase(`
    cluster nodes=3 diskMs=40 clientMs=0.3
    b connect session=600 at=1
    b subscribe topic=t/a qos=1 id=1
    e connect at=2
    e publish wait=no topic=t/a count=60 ms=8
    b subscribe wait=no topic=$share/g/t/b qos=1
    b unsubscribe wait=no topic=t/a
    b subscribe wait=no topic=t/# qos=1 retainHandling=2 id=3`)
  const { history, differences } = await using(SIMULATED, given.shape, 1, (target) => judge(SIMULATED, target, given))
  const { arrivals } = history.connections.find(({ client }) => client === 'b')!
  expect(differences).toEqual([])
  expect([...new Set(arrivals.map(({ ids }) => ids.toSorted().join()))]).toEqual(['1', '1,3', '3'])
})

const restorer = (spy: { mockRestore(): void }) => () => spy.mockRestore()

/** Each bug has the kind of difference that it causes, the first seed of its search, and the features that expose it best. */
const BUGS: [name: string, kind: string, from: number, features: Feature[], plant: () => () => void][] = [
  [
    'every tenth insert into a queue is lost',
    'missing message',
    1,
    ['crowd'],
    () => {
      let inserts = 0
      return onCommand('insert', (command, done, send) =>
        ++inserts % 10 > 0 ? send(command, done) : queueMicrotask(() => done(null, 'ok')),
      )
    },
  ],
  [
    'a DISCONNECT does not discard the will',
    'will that was withdrawn',
    1,
    ['wills'],
    () => onCommand('detach', (command, done, send) => send({ ...command, discardWill: false }, done)),
  ],
  [
    'a PUBACK does not wait for the nodes of clean subscribers',
    'out of order on one topic',
    47,
    [],
    () => restorer(vi.spyOn(Receipts.prototype, 'wait').mockImplementation((_, done) => done(null))),
  ],
  [
    'a broadcast to clean sessions is dropped',
    'missing message at QoS 0',
    6,
    [],
    () =>
      restorer(vi.spyOn(CleanBroadcasts.prototype, 'add').mockImplementation((...[, , , , finished]) => finished?.())),
  ],
]

describe('random programs find a bug that is planted in the broker', () => {
  test.each(BUGS)('%s: %s', async (_, kind, from, features, plant) => {
    onTestFinished(plant())
    const report = newReport()
    for (let seed = from; seed < from + 100 && !report.findings.has(kind); seed++)
      await runSeed({ ...SIMULATED, features }, seed, 10, report)
    expect([...report.findings.keys()]).toContain(kind)
  })
})
