import { expect, test } from 'vitest'
import { QueueCheck, Tally } from '../../../bench/features/queues/clients.ts'

const traffic = { run: 'r', messages: 7, queues: 2, gateways: 1, inFlight: 1, payload: 16, members: 0 }

test.each([
  { received: [0, 1, 2, 3], isComplete: true, faults: {} },
  { received: [0, 1, 3], isComplete: false, faults: {} },
  { received: [0, 1, 1, 2], isComplete: false, faults: { duplicated: 1 } },
  { received: [0, 2, 1, 3], isComplete: true, faults: { outOfOrder: 1 } },
  { received: [0, 1, 2, 4], isComplete: false, faults: { foreign: 1 } },
])('the queues benchmark judges the messages $received of a queue that got four', async (given) => {
  const tally = new Tally()
  const check = new QueueCheck(traffic, 0, tally)
  const payload = new DataView(new ArrayBuffer(traffic.payload))
  for (const sequence of given.received) {
    payload.setUint32(4, sequence, true)
    check.accept(payload, 0, traffic.payload, 0)
  }
  expect(tally).toMatchObject({ duplicated: 0, outOfOrder: 0, foreign: 0, ...given.faults })
  expect((await Promise.race([check.complete, 'pending'])) === undefined).toBe(given.isComplete)
})
