import { readdirSync, readFileSync } from 'node:fs'
import { describe, expect, test } from 'vitest'
import { drawProgram, drawShape, type Feature } from './generate.ts'
import { Comparison } from './mixed.ts'
import { Broker } from './model/broker.ts'
import { parseCase, printCase } from './program.ts'
import { newReport, runSeed, shrinkCase } from './search.ts'
import { idealVenue } from './targets/ideal.ts'

test('the model imports nothing from outside its folder', () => {
  const files = readdirSync('test/simulation/reference/model').filter((name) => name.endsWith('.ts'))
  const imports = files.flatMap(
    (name) => readFileSync(`test/simulation/reference/model/${name}`, 'utf8').match(/from '.*'/g) ?? [],
  )
  expect(imports.length).toBeGreaterThan(0)
  expect(imports.filter((text) => !/^from '\.\/[a-z]+\.ts'$/.test(text))).toEqual([])
})

test('the checker finds no difference in the model itself', async () => {
  const report = newReport()
  for (let seed = 1; seed <= 10; seed++) await runSeed(idealVenue(), seed, 20, report)
  expect(report.programs).toBe(200)
  expect([...report.findings.keys()]).toEqual([])
})

test('a printed case is read back as the same one', () => {
  for (let seed = 1; seed <= 200; seed++) {
    const text = printCase({ shape: drawShape(seed), program: drawProgram(seed, 1) })
    expect(printCase(parseCase(text))).toBe(text)
  }
})

test.each([
  ['a publsh topic=t/a', 'the second word must be one of'],
  ['a publish topik=t/a', 'no field "topik"'],
  ['a publish topic=t/a qos=one', '"qos" must be a number'],
  ['a publish topic=t/a qos=3', '"qos" must be one of 0, 1, 2'],
  ['a publish', 'needs a topic'],
  ['tenant queueMax=3', 'no setting "queueMax"'],
  ['cluster nodes=2', '1 or 3 nodes'],
])('the line "%s" is refused with its cause', (line, cause) => {
  expect(() => parseCase(line)).toThrow(cause)
})

type Methods = { [Name in keyof Broker]?: Broker[Name] }
const model = Broker.prototype

/** Returns the model with some methods replaced. `state` is new for each tenant. */
function planted(methods: (state: Map<unknown, unknown>) => Methods & ThisType<Broker>, changes = {}): typeof Broker {
  return class extends Broker {
    constructor(settings: ConstructorParameters<typeof Broker>[0]) {
      super({ ...settings, ...changes })
      Object.assign(this, methods(new Map()))
    }
  }
}

const withSettings = (changes: object) => planted(() => ({}), changes)
const withConnect = (changes: object) =>
  planted(() => ({
    connect(id, options) {
      return model.connect.call(this, id, { ...options, ...changes })
    },
  }))
const withSubscription = (changes: object) =>
  planted(() => ({
    subscribe(id, given) {
      model.subscribe.call(this, id, { ...given, ...changes })
    },
  }))
const withMessage = (changes: object) =>
  planted(() => ({
    route(message) {
      model.route.call(this, { ...message, ...changes })
    },
  }))

const BUGS: [name: string, kind: string, features: Feature[], Model: typeof Broker][] = [
  [
    'every tenth copy is lost',
    'missing message',
    [],
    planted((state) => ({
      enqueue(...copy) {
        if (state.set(state.size, true).size % 10 !== 0) model.enqueue.apply(this, copy)
      },
    })),
  ],
  [
    'QoS 2 is routed twice',
    'duplicate',
    [],
    planted(() => ({
      route(message) {
        for (let i = Math.max(1, message.qos); i > 0; i--) model.route.call(this, message)
      },
    })),
  ],
  [
    'a backlog is sent newest first',
    'out of order on one topic',
    ['crowd', 'bursts'],
    planted(() => ({
      sendable(id) {
        return model.sendable.call(this, id).reverse()
      },
    })),
  ],
  [
    'UNSUBSCRIBE does nothing',
    'message without a subscription',
    ['unsubscribes'],
    planted(() => ({ unsubscribe() {} })),
  ],
  ['No Local is ignored', 'message without a subscription', ['options'], withSubscription({ noLocal: false })],
  ['identifiers are lost', 'wrong QoS or identifiers', ['options'], withSubscription({ id: 0 })],
  ['live messages keep RETAIN', 'wrong RETAIN flag', ['retained'], withSubscription({ retainAsPublished: true })],
  ['nothing is retained', 'missing retained message', ['retained'], withMessage({ retain: false })],
  [
    'Retain Handling is ignored',
    'retained message that was replaced or not requested',
    ['retained', 'options'],
    withSubscription({ retainHandling: 0 }),
  ],
  [
    'Receive Maximum is ignored',
    'Receive Maximum exceeded',
    ['slowConsumers'],
    withConnect({ receiveMaximum: Infinity }),
  ],
  ['every connection starts clean', 'session lost', ['reconnects'], withConnect({ cleanStart: true })],
  ['sessions never end', 'session that had ended', ['reconnects'], withConnect({ sessionSeconds: Infinity })],
  ['wills are forgotten', 'missing will', ['wills'], withConnect({ will: null })],
  [
    'DISCONNECT keeps the will',
    'will that was withdrawn',
    ['wills'],
    planted(() => ({
      disconnect(id) {
        model.disconnect.call(this, id, false)
      },
    })),
  ],
  [
    'a sent message counts as acknowledged',
    'missing retransmission',
    ['slowConsumers', 'reconnects'],
    planted((state) => ({
      sendable(id) {
        const sent = model.sendable.call(this, id)
        state.set(id, [...((state.get(id) as typeof sent) ?? []), ...sent])
        return sent
      },
      disconnect(id, isOrderly) {
        for (const each of (state.get(id) as ReturnType<Broker['sendable']>) ?? []) this.acknowledge(id, each)
        model.disconnect.call(this, id, isOrderly)
      },
    })),
  ],
  [
    'queued messages expire 10 s late',
    'message after its expiry',
    ['expiry', 'crowd'],
    planted(() => ({
      enqueue(id, copy, message, expiresMs, group) {
        model.enqueue.call(this, id, copy, message, expiresMs + 10_000, group)
      },
    })),
  ],
  [
    'delays are ignored',
    'message before it was due',
    ['delayed'],
    planted(() => ({
      publish(message) {
        return model.publish.call(this, { ...message, topic: message.topic.replace(/^\$delayed\/\d+\//, '') })
      },
    })),
  ],
  ['rules move nothing', 'message that was never published', ['moves'], withSettings({ moves: {} })],
  [
    'a group drops its messages',
    'missing message in a group',
    ['groups'],
    planted(() => ({
      enqueue(...copy) {
        if (copy[4] === null) model.enqueue.apply(this, copy)
      },
    })),
  ],
  [
    'a refused message is routed',
    'message that was refused',
    ['queueLimit', 'crowd'],
    planted(() => ({
      publish(message) {
        return model.publish.call(this, message) || Boolean(this.route(message))
      },
    })),
  ],
  ['QoS 2 is always refused', 'refused without a limit', [], planted(() => ({ isRefused: ({ qos }) => qos === 2 }))],
  [
    '`refuse` drops instead',
    'missing message under a queue limit',
    ['queueLimit', 'crowd'],
    withSettings({ queueDropPolicy: 'oldest' }),
  ],
  [
    'queues have no limit',
    'queue limit exceeded',
    ['queueLimit', 'crowd'],
    withSettings({ queueMessagesMax: Infinity }),
  ],
  [
    'queued bytes have no quota',
    'storage quota exceeded',
    ['storageQuota', 'crowd', 'bursts'],
    withSettings({ persistentSessionBytesMax: Infinity }),
  ],
  ['rates have no quota', 'rate quota exceeded', ['rateQuota', 'crowd'], planted(() => ({ pauseMsAfter: () => 0 }))],
  [
    'each publish takes a second',
    'late response to a publish',
    ['bursts'],
    planted(() => ({ pauseMsAfter: () => 1_000 })),
  ],
  [
    'QoS 0 waits for acknowledgements',
    'late message at QoS 0',
    ['slowConsumers'],
    planted((state) => ({
      sendable(id) {
        if (
          ((state.get(id) as ReturnType<Broker['sendable']>) ?? []).some(({ isInFlight, qos }) => isInFlight && qos > 0)
        )
          return []
        const sent = model.sendable.call(this, id)
        state.set(id, sent)
        return sent
      },
      acknowledge(id, queued) {
        queued.isInFlight = false
        model.acknowledge.call(this, id, queued)
      },
    })),
  ],
]

/** Runs seeds until one of their programs has this kind of difference. */
async function find(Model: typeof Broker, kind: string, features: Feature[]) {
  const report = newReport()
  for (let seed = 1; seed <= 100 && !report.findings.has(kind); seed++)
    await runSeed({ ...idealVenue(Model), features }, seed, 3, report)
  return report.findings
}

describe('random programs find a bug that is planted in the model', () => {
  test.each(BUGS)('%s: %s', async (_, kind, features, Model) => {
    expect([...(await find(Model, kind, features)).keys()]).toContain(kind)
  })
})

test('a failure shrinks to a few lines', async () => {
  const Model = planted(() => ({ unsubscribe() {} }))
  const kind = 'message without a subscription'
  const [finding] = (await find(Model, kind, ['unsubscribes'])).get(kind)!
  const { program, shape } = await shrinkCase(idealVenue(Model), finding!, kind, 5)
  expect(finding!.program.steps.length).toBeGreaterThan(8)
  expect(program.steps.map(({ does }) => does).sort()).toEqual(['publish', 'subscribe', 'unsubscribe'])
  expect(printCase({ shape, program })).not.toContain('cluster')
})

describe('a comparison with a release', () => {
  const kind = 'message without a subscription'
  const faulty = idealVenue(planted(() => ({ unsubscribe() {} })))

  test.each([
    ['only the mixed cluster', faulty, idealVenue(), true],
    ['both clusters', faulty, faulty, false],
    ['only the release', idealVenue(), faulty, false],
  ])('judges a fault of %s', async (_, mixed, release, isWorse) => {
    const comparison = new Comparison({ ...mixed, features: ['unsubscribes'] }, release, 3)
    await comparison.runSeed(1, 10)
    const { counts, worse } = comparison
    expect(counts[kind]!.mixed > 0).toBe(mixed === faulty)
    expect(counts[kind]!.release > 0).toBe(release === faulty)
    expect(worse.some(({ difference }) => difference.kind === kind)).toBe(isWorse)
  })
})
