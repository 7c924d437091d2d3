/** The cases of the `consumers` benchmark. */
import { setTimeout as delay } from 'node:timers/promises'
import { nowMs } from './ledger.ts'
import type { Program } from './program-consumer.ts'
import type { Script } from './scripted-consumer.ts'
import type { Victim } from './sites.ts'
import type { Queue, Trial } from './trial.ts'

/** Values from the command line, which replace those of the case. */
export interface Load {
  rate?: number
  seconds?: number
  messages?: number
}

/** A case's measurements, by label. */
export type Metrics = Record<string, number>

export interface Case extends Queue {
  about: string
  /** The round-trip time between three nodes. With 0, one node runs on the loopback interface and a normal disk. */
  apartMs: number
  victim?: Victim | undefined
  run(trial: Trial, load: Load): Promise<Metrics>
}

/** The label of the metric that is also reported as a ratio to Mosquitto's. */
export const RATE = 'msg/s'

const SUB: Program = { name: 'mosquitto_sub', version: '5' }
const CLIENTS: Record<string, Program> = {
  '': SUB,
  '-311': { ...SUB, version: '311' },
  '-paho': { name: 'paho', version: '311' },
  '-paho5': { name: 'paho', version: '5' },
  '-mqttjs': { name: 'mqttjs', version: '311' },
  '-mqttjs5': { name: 'mqttjs', version: '5' },
}
const WORKER: Script = { workMs: 20 }

export const CASES: Record<string, Case> = {
  ...forEachClient('steady'),
  'steady-group': inGroup(steady(SUB)),
  'steady-late': steadyScripted('after 500 ms', { lateMs: 500 }),
  'steady-batch': steadyScripted('1,000 at a time', { batch: 1_000 }),
  'steady-group-late': inGroup(steadyScripted('after 500 ms', { lateMs: 500 })),
  'steady-group-batch': inGroup(steadyScripted('1,000 at a time', { batch: 1_000 })),
  ...drains('drain', 1),
  forget: { about: 'a consumer omits one PUBACK, at 2,000 msg/s for 25 s', apartMs: 1, run: forget },
  workers: inGroup({ about: '1,500 jobs of 20 ms; one worker, and seven more after 1 s', apartMs: 1, run: workers }),
  'long-jobs': inGroup(longJobs(1)),
  'long-jobs-qos2': inGroup(longJobs(2)),
  surge: surge('MQTT 3.1.1', { version: '311' }),
  'surge-5': surge('MQTT 5', { version: '5' }),
  'surge-1000': surge('a Receive Maximum of 1,000', { version: '5', window: 1_000 }),
  'surge-group': inGroup(surge('MQTT 3.1.1', { version: '311' })),
  hang: inGroup({ about: 'one of four workers hangs but pings, at 100 jobs/s for 10 s', apartMs: 1, run: hang }),
  ping: { about: 'a consumer that needs 20 ms a message returns to 3,000', apartMs: 1, run: ping },
  pause: pausing(),
  'pause-group': inGroup(pausing()),
  ...drains('far', 40),
  ...forEachClient('kill-leader', 'leader'),
  ...forEachClient('kill-consumer', 'consumer'),
}

function inGroup(base: Case): Case {
  return { ...base, about: `${base.about}, in a $share group`, isShared: true }
}

/** Mosquitto runs the case with an ordinary group. */
function inDeclaredGroup(base: Case): Case {
  const run: Case['run'] = async (trial, load) => {
    await trial.site.declare?.(trial.subscription)
    return await base.run(trial, load)
  }
  return { ...base, about: `${base.about}, in a declared group`, isShared: true, run }
}

function forEachClient(name: string, victim?: Victim): Record<string, Case> {
  return Object.fromEntries(Object.entries(CLIENTS).map(([suffix, client]) => [name + suffix, steady(client, victim)]))
}

function steady(program: Program, victim?: Victim): Case {
  const client = `${program.name} with MQTT ${program.version === '5' ? '5' : '3.1.1'}`
  return {
    about: `500 devices send 2,000 msg/s for 20 s to ${client}${victim ? `; the ${victim}'s node is killed` : ''}`,
    apartMs: 1,
    victim,
    async run(trial, { rate = 2_000, seconds = 20 }) {
      const devices = await trial.devices(500)
      await trial.connectedProgram(program)
      const death = victim && delay((seconds * 1000) / 3).then(() => trial.site.kill!(victim, trial.subscription))
      await Promise.all([devices.publishAt(rate, seconds), death])
      const { ledger } = trial
      const behind = ledger.missing
      await trial.settle()
      return { [RATE]: ledger.rate(), 'behind at the end': behind, 'ms longest gap': ledger.gapMsMax() }
    },
  }
}

function steadyScripted(acknowledges: string, script: Script): Case {
  return {
    about: `50 devices send 4,000 msg/s for 10 s to a consumer that acknowledges ${acknowledges}`,
    apartMs: 1,
    async run(trial, { rate = 4_000, seconds = 10 }) {
      await trial.scripted(script)
      await (await trial.devices(50)).publishAt(rate, seconds)
      const behind = trial.ledger.missing
      await trial.settle()
      return { [RATE]: trial.ledger.rate(), 'behind at the end': behind }
    },
  }
}

function surge(client: string, program: Omit<Program, 'name'>): Case {
  return {
    about: `2 and then 200 msg/s for 100 s to paho with ${client}, which runs jobs of 1 to 10 s in parallel`,
    apartMs: 1,
    async run(trial, { rate = 200, seconds = 100 }) {
      const devices = await trial.devices(12)
      await trial.connectedProgram({ name: 'paho', jobSeconds: [1, 10], ...program })
      await devices.publishAt(2, 15)
      await devices.publishAt(rate, seconds)
      const behind = trial.ledger.missing
      await trial.settle()
      return { 'behind at the end': behind }
    },
  }
}

function longJobs(qos: 1 | 2): Case {
  const script = { workMs: 2_000 }
  return {
    about: `300 QoS ${qos} jobs of 2 s; one worker, and seven more after 5 s`,
    apartMs: 1,
    qos,
    async run(trial, { messages = 300, seconds = 120 }) {
      await trial.enqueue(messages)
      const first = await trial.scripted(script)
      await delay(5_000)
      await Promise.all(Array.from({ length: 7 }, (_, i) => trial.scripted(script, i + 1)))
      await trial.settle(seconds * 1000)
      return { 'held by the first worker': first.heldMax, [RATE]: trial.ledger.rate() }
    },
  }
}

function pausing(): Case {
  const [beforeMs, pauseMs] = [3_000, 3_000]
  return {
    about: 'mosquitto_sub pauses for 3 s, at 6,000 msg/s',
    apartMs: 0,
    async run(trial, { rate = 6_000, seconds = 5 }) {
      const devices = await trial.devices(50)
      const consumer = await trial.connectedProgram(SUB)
      const pause = async () => {
        await delay(beforeMs)
        consumer.signal('SIGSTOP')
        await delay(pauseMs)
        consumer.signal('SIGCONT')
        return nowMs()
      }
      const [resumedMs] = await Promise.all([pause(), devices.publishAt(rate, (beforeMs + pauseMs) / 1000 + seconds)])
      await trial.settle()
      const rateOf = (from: number, to: number) => trial.ledger.rate(resumedMs + from * 1000, resumedMs + to * 1000)
      return { 'in the first second': rateOf(0, 1), 'in the next': rateOf(1, 2), 'msg/s later': rateOf(2, seconds) }
    },
  }
}

function drains(name: string, apartMs: number): Record<string, Case> {
  const drain = (about: string, consumer: Program | Script, qos: 1 | 2 = 1): Case => ({
    about: `6,000 queued QoS ${qos} messages to ${about}`,
    apartMs,
    qos,
    async run(trial, { messages = 6_000, seconds = 10 }) {
      await trial.enqueue(messages)
      await trial.place()
      const beganMs = nowMs()
      await ('name' in consumer ? trial.program(consumer) : trial.scripted(consumer))
      await trial.settle(seconds * 1000)
      const times = trial.ledger.times()
      return {
        [RATE]: trial.ledger.rate(times[0], trial.isSettled ? times.at(-1) : nowMs()),
        'ms to the first': (times[0] ?? NaN) - beganMs,
        'ms to the last': (times.at(-1) ?? NaN) - beganMs,
      }
    },
  })
  const variants = Object.entries({
    '': drain('mosquitto_sub -V 5', SUB),
    '-1': drain('mosquitto_sub with Receive Maximum 1', { ...SUB, window: 1 }),
    '-large': drain('mosquitto_sub with Receive Maximum 65,535', { ...SUB, window: 65_535 }),
    '-qos2': drain('mosquitto_sub -V 5', SUB, 2),
    '-late': drain('a consumer that acknowledges after 500 ms', { lateMs: 500 }),
    '-batch': drain('a consumer that acknowledges 1,000 at a time', { batch: 1_000 }),
  })
  return Object.fromEntries([
    ...variants.map(([suffix, base]) => [name + suffix, base]),
    ...variants.map(([suffix, base]) => [`${name}-group${suffix}`, inGroup(base)]),
    [`${name}-declared`, inDeclaredGroup(drain('mosquitto_sub -V 5', SUB))],
  ])
}

async function forget(trial: Trial, { rate = 2_000, seconds = 25 }: Load): Promise<Metrics> {
  const consumer = await trial.scripted({ omitsFirst: true })
  await (await trial.devices(12)).publishAt(rate, seconds)
  await trial.settle()
  return { disconnects: consumer.disconnects, 'ms longest gap': trial.ledger.gapMsMax() }
}

async function workers(trial: Trial, { messages = 1_500 }: Load): Promise<Metrics> {
  await trial.enqueue(messages)
  await trial.place()
  const beganMs = nowMs()
  const first = await trial.scripted(WORKER)
  await delay(1_000)
  await Promise.all(Array.from({ length: 7 }, (_, i) => trial.scripted(WORKER, i + 1)))
  await trial.settle()
  return { 's in all': ((trial.ledger.times().at(-1) ?? NaN) - beganMs) / 1000, 'to the first worker': first.taken }
}

async function hang(trial: Trial, { rate = 100, seconds = 10 }: Load): Promise<Metrics> {
  const hung = await trial.scripted({ hangs: true })
  await Promise.all([1, 2, 3].map((index) => trial.scripted(WORKER, index)))
  const devices = await trial.devices(12)
  const [early] = await Promise.all([delay(seconds * 500).then(() => hung.taken), devices.publishAt(rate, seconds)])
  await trial.settle(1_000)
  return { 'to the hung worker': hung.taken, 'of them in the second half': hung.taken - early }
}

async function ping(trial: Trial, { messages = 3_000, seconds = 10 }: Load): Promise<Metrics> {
  await trial.enqueue(messages)
  const consumer = await trial.scripted(WORKER)
  await trial.settle(seconds * 1000)
  return { 's to the slowest PINGRESP': consumer.pingMsMax / 1000, [RATE]: trial.ledger.rate() }
}
