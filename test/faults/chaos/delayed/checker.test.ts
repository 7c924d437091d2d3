import { expect, test } from 'vitest'
import type { Delivery, History, Publish } from '../../durability/checker.ts'
import { checkDelayed } from './checker.ts'

const PUBLISH: Publish = {
  id: 'p-1',
  publisher: 'p',
  topic: '$delayed/2/a/b',
  qos: 2,
  number: 1,
  sentMs: 1_000,
  answeredMs: 1_500,
  outcome: 'ok',
  sends: 1,
}
const DELIVERY: Delivery = {
  session: 's',
  id: 'p-1',
  topic: 'a/b',
  qos: 2,
  dup: false,
  packetId: 1,
  connection: 1,
  atMs: 3_000,
}

function kindsOf(publish: Partial<Publish>, deliveries: Partial<Delivery>[]): string[] {
  const history: History = {
    publishes: [{ ...PUBLISH, ...publish }],
    deliveries: deliveries.map((each) => ({ ...DELIVERY, ...each })),
    sessions: [{ name: 's', filter: '#', sinceMs: 0 }],
    anomalies: [],
  }
  return checkDelayed(history, () => false).violations.map((violation) => violation.split(' ', 1)[0]!)
}

test.each<[string, Partial<Publish>, Partial<Delivery>[], string[]]>([
  ['on time', {}, [{}], []],
  ['late', {}, [{ atMs: 60_000 }], []],
  ['refused and not delivered', { outcome: 'failed' }, [], []],
  ['resent at QoS 1 and delivered twice', { qos: 1, sends: 2 }, [{ qos: 1 }, { qos: 1, packetId: 2 }], []],
  ['lost', {}, [], ['lost']],
  ['early', {}, [{ atMs: 2_990 }], ['early']],
  ['unacknowledged and early', { outcome: 'unknown' }, [{ atMs: 1_001 }], ['early']],
  ['resent at QoS 2 and delivered twice', { sends: 2 }, [{}, { packetId: 2 }], ['doubled']],
  ['published twice at QoS 1', { qos: 1 }, [{ qos: 1 }, { qos: 1, packetId: 2 }], ['unmarked']],
  ['delivered with its prefix', {}, [{ topic: PUBLISH.topic }], ['ghost', 'lost']],
])('a delayed message that is %s', (_, publish, deliveries, kinds) => {
  expect(kindsOf(publish, deliveries)).toEqual(kinds)
})

test.each([
  ['is a violation', 1_600, false, 0],
  ['is excused if both were in flight together', 1_400, false, 1],
  ['is excused in a failure', 1_600, true, 1],
])('a delayed message that overtakes another %s', (_, sentMs, hasFailed, excused) => {
  const history: History = {
    publishes: [PUBLISH, { ...PUBLISH, id: 'p-2', number: 2, sentMs, answeredMs: 1_700 }],
    deliveries: ['p-2', 'p-1'].map((id) => ({ ...DELIVERY, id, atMs: 4_000 })),
    sessions: [{ name: 's', filter: '#', sinceMs: 0 }],
    anomalies: [],
  }
  const { violations, reordered } = checkDelayed(history, () => hasFailed)
  expect([violations.length, reordered]).toEqual([1 - excused, excused])
})
