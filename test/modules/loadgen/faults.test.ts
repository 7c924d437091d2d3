/**
 * Runs every scenario of the built `flockmq bench` against a broker that stalls, drops and repeats. Latencies are only
 * compared with lower bounds, which a slow machine cannot break.
 */
import { describe, type TestContext, test } from 'vitest'
import type { CapacityResult } from '../../../src/loadgen/capacity/result.ts'
import { SILENCE_MS_MAX } from '../../../src/loadgen/context.ts'
import type { FleetResult } from '../../../src/loadgen/fleet/result.ts'
import type { BenchResult } from '../../../src/loadgen/remote/result.ts'
import { runCli } from '../cli/run-cli.ts'
import { type Fate, FaultyBroker, RECEIVE_MAXIMUM } from './faulty-broker.ts'

const LONG = { tags: ['long'] }
const STALL_MS = 3000
const STALL_MICROS_MIN = STALL_MS * 990
const NOT_REACHED = 'The requested rate was not reached'
const WINDOW = '--warmup 0 --seconds 1'
const STEADY = `-n 2 --rate 100 ${WINDOW}`
const FLEET = 'fleet -n 1 --arrival 0 --interval 1 --back-end'

/** Each scenario that delivers messages, with the number of subscribers that receive each. */
const SCENARIOS: [line: string, copies: number][] = [
  [`persistent-online ${STEADY}`, 1],
  [`pairs -n 2 --in-flight 4 ${WINDOW}`, 1],
  [`latency ${STEADY}`, 1],
  [`fan-out ${STEADY}`, 2],
  [`fan-in ${STEADY}`, 1],
  [`shared ${STEADY}`, 1],
  [`persistent-fan-in ${STEADY}`, 1],
  [`persistent-shared ${STEADY}`, 1],
  ['persistent-offline -n 2 --messages 10', 1],
  ['retained -n 2 --messages 20', 2],
]

type Fault = (broker: FaultyBroker) => void

function fates(fate: (n: number) => Fate): Fault {
  return (broker) => {
    broker.fate = fate
  }
}

/** Stalls before the n-th packet of a type is sent. */
function stallAt(type: string, n: number, ms = STALL_MS): Fault {
  let sent = 0
  return (broker) => {
    broker.onSend = ({ cmd }) => cmd === type && ++sent === n && broker.stall(ms)
  }
}

async function bench<Result = BenchResult>({ onTestFinished }: TestContext, line: string, fault: Fault) {
  const broker = new FaultyBroker()
  onTestFinished(() => broker.close())
  fault(broker)
  const { code, stdout, stderr } = await runCli(['bench', ...line.split(' '), '--url', await broker.listen(), '--json'])
  if (stdout === '') throw new Error(stderr)
  return { ...(JSON.parse(stdout) as Result), code, stderr }
}

describe.concurrent('a faulty broker', () => {
  for (const [i, [line, copies]] of SCENARIOS.entries()) {
    const options = i === 0 ? {} : LONG

    test(`${line}: a stall beyond the end of the window is in the latency`, options, async (context) => {
      const { latencyMicros, timeline, ...result } = await bench(context, line, stallAt('publish', 3))
      context.expect(result).toMatchObject({ lost: 0, possiblyLate: 0, missing: 0, duplicated: 0 })
      context.expect(latencyMicros?.max).toBeGreaterThan(STALL_MICROS_MIN)
      context.expect(Math.max(...timeline.map((sample) => sample.latencyMicros?.max ?? 0))).toBe(latencyMicros?.max)
      context.expect(result.stderr.includes(NOT_REACHED)).toBe(line.includes('--rate'))
    })

    test(`${line}: a dropped message is lost, and is in the latency`, LONG, async (context) => {
      const result = await bench(
        context,
        line,
        fates((n) => (n === 3 ? 'drop' : 'deliver')),
      )
      context.expect(result).toMatchObject({ code: 1, lost: copies, missing: copies, unacknowledged: 0 })
      context.expect(result.latencyMicros?.max).toBeGreaterThan(SILENCE_MS_MAX * 990)
      context.expect(result.warnings.join()).toContain('never arrived')
    })

    test(`${line}: repeated messages and acknowledgements count once`, options, async (context) => {
      const result = await bench(
        context,
        line,
        fates(() => 'repeat'),
      )
      context.expect(result).toMatchObject({ lost: 0, missing: 0, unacknowledged: 0 })
      context.expect(result.duplicated).toBeGreaterThan(0)
      context.expect(result.received).toBeLessThanOrEqual(result.sent * copies)
    })
  }

  test.for([`connect --in-flight 1 ${WINDOW}`, 'idle -n 4 --seconds 1'])(
    '%s: a stall is in the latency',
    LONG,
    async (line, context) => {
      const result = await bench(context, line, stallAt('connack', 2))
      context.expect(result.latencyMicros?.max).toBeGreaterThan(STALL_MICROS_MIN)
    },
  )

  test('messages that flow control holds back are counted as unsent', LONG, async (context) => {
    const result = await bench(
      context,
      `pairs ${STEADY} -q 1 --mqtt-version 5`,
      fates((n) => (n > 5 ? 'ignore' : 'deliver')),
    )
    const unacknowledged = 2 * RECEIVE_MAXIMUM
    context.expect(result).toMatchObject({ lost: 0, unacknowledged, missing: unacknowledged + result.unsent })
    context.expect(result.sent + result.unsent).toBeGreaterThanOrEqual(100)
    context.expect(result.latencyMicros?.p50).toBeGreaterThan(SILENCE_MS_MAX * 990)
  })

  test('an ignored message between acknowledged ones is not also lost', LONG, async (context) => {
    const result = await bench(
      context,
      `pairs ${STEADY} -q 1`,
      fates((n) => (n === 3 ? 'ignore' : 'deliver')),
    )
    context.expect(result).toMatchObject({ lost: 0, unacknowledged: 1, missing: 1 })
  })

  test('fleet: messages that fall due in a stall are sent and timed, also after the end', LONG, async (context) => {
    const result = await bench<FleetResult>(context, `${FLEET} --seconds 6`, stallAt('puback', 2, 9000))
    context.expect(result).toMatchObject({ online: 1, unacknowledged: 0, unsent: 0, backEnd: { lost: 0 } })
    context.expect(result.acknowledged).toBeGreaterThan(1)
    context.expect(result.latencyMicros?.max).toBeGreaterThan(8.9e6)
    context.expect(result.stderr).toContain(NOT_REACHED)
  })

  test(
    'fleet: a timeout is in the latency, and an offline device counts its messages as unsent',
    LONG,
    async (context) => {
      const result = await bench<FleetResult>(
        context,
        `${FLEET} --seconds 9 --timeout 4 --retry-pause 600`,
        fates(() => 'ignore'),
      )
      context.expect(result).toMatchObject({ acknowledged: 0, unacknowledged: 1 })
      context.expect(result.unsent).toBeGreaterThan(3)
      context.expect(result.latencyMicros?.max).toBeGreaterThan(3.9e6)
    },
  )

  test('fleet: the back end counts dropped and repeated messages', LONG, async (context) => {
    const result = await bench<FleetResult>(
      context,
      `${FLEET} --seconds 8`,
      fates((n) => (n === 1 ? 'repeat' : n === 2 ? 'drop' : 'deliver')),
    )
    context.expect(result.backEnd).toMatchObject({ received: result.acknowledged - 1, lost: 1, duplicated: 1 })
  })

  for (const [fate, miss, options] of [
    ['reject', 'were rejected', {}],
    ['drop', 'never arrived', LONG],
    ['close', 'Client "bench', LONG],
  ] as const) {
    test(`capacity: no rate holds if the broker is set to ${fate} for every message`, options, async (context) => {
      const result = await bench<CapacityResult>(
        context,
        `capacity ${STEADY} --mqtt-version 5`,
        fates(() => fate),
      )
      const steps = (fate === 'close' ? [100, 50, 25, 13] : [100]).map((rate) => ({
        rate,
        miss: context.expect.stringContaining(miss),
      }))
      context.expect(result).toMatchObject({ code: 1, heldPerSecond: null, cleanedUp: true, steps })
    })
  }

  test('capacity: a step with a stall misses, and is tried again', LONG, async (context) => {
    const { steps } = await bench<CapacityResult>(context, `capacity ${STEADY} --max-rate 100`, stallAt('publish', 3))
    context.expect(steps).toMatchObject([
      { rate: 100, miss: context.expect.stringContaining('p99') },
      { rate: 100, complete: true },
    ])
  })
})
