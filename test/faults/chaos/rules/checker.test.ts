import { expect, test } from 'vitest'
import type { Publish } from '../../durability/checker.ts'
import { checkRules } from './checker.ts'
import { expectedOf, identify, inputOf, type Routed } from './model.ts'

const TOPIC = 'rules/old/a'
const INPUTS = Array.from({ length: 200 }, (_, number): Publish => {
  const id = `rules-publish-a-${number}`
  const outcome = expectedOf(id, TOPIC).length === 0 ? 'failed' : 'ok'
  return { id, publisher: 'p', topic: TOPIC, qos: 2, number, sends: 1, sentMs: 1, answeredMs: 2, outcome }
})
const ALL = INPUTS.flatMap(({ id }) => expectedOf(id, TOPIC))
const REFUSED = INPUTS.find(({ outcome }) => outcome === 'failed')!
const ITEM = ALL.findIndex(({ payload }) => payload.includes('"item":"y"'))

/** Returns the kind and the receiver of each violation, if a session and the stream both receive `messages`. */
function violationsOf(messages: readonly Routed[], publishes = INPUTS): string[] {
  const received = messages.map((message, at) => ({ id: identify(message), topic: message.topic, at }))
  const delivery = { session: 's', qos: 2, dup: false, connection: 1, atMs: 3 } as const
  const history = {
    publishes,
    deliveries: received.map((each) => ({ ...each, ...delivery, packetId: each.at })),
    sessions: [{ name: 's', filter: 'rules/#', sinceMs: 0 }],
    anomalies: [],
  }
  const records = received.map((each) => ({ ...each, partition: 0, offset: each.at, timeMs: 3 }))
  const { violations } = checkRules({ history, records, blind: new Set(), mayOvertake: () => true })
  return violations.map((violation) => violation.replace(/:.*?( \((s|the stream)\))?$/, '$1'))
}

test('the inputs reach every outcome, and the expected messages pass', () => {
  const shapes = new Set(INPUTS.map(({ id }) => expectedOf(id, TOPIC)[0]?.topic))
  expect(shapes).toEqual(new Set([undefined, 'rules/in/a', 'rules/aside/a', 'rules/out/audit']))
  expect(Math.max(...INPUTS.map(({ id }) => expectedOf(id, TOPIC).length))).toBe(6)
  expect(violationsOf(ALL)).toEqual([])
})

test.each<[string, string, Routed[]]>([
  ['a missing output', 'lost', ALL.toSpliced(ITEM, 1)],
  ['a repeated output', 'doubled', [...ALL, ALL[ITEM]!]],
  ['two items in the wrong order', 'order', ALL.toSpliced(ITEM, 2, ALL[ITEM + 1]!, ALL[ITEM]!)],
  ['an output of a refused message', 'ghost', [...ALL, { topic: 'rules/out/audit', payload: inputOf(REFUSED.id) }]],
  ['a message on its old topic', 'ghost', [...ALL, { ...ALL[0]!, topic: TOPIC }]],
])('%s is reported as %s', (_, kind, messages) => {
  expect(violationsOf(messages)).toEqual([`${kind} (s)`, `${kind} (the stream)`])
})

test('an acknowledgement of a message that a rule refuses is reported', () => {
  expect(violationsOf([], [{ ...REFUSED, outcome: 'ok' }])).toEqual(['accepted'])
})
