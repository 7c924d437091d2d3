import { expect, test } from 'vitest'
import { silentLogger } from '../../../../src/base/logging.ts'
import { QueueingDelay } from '../../../../src/base/scheduling/queueing-delay.ts'
import { WAIT_MS_MAX } from '../../../../src/mqtt/admission/admission-control.ts'
import { AdmissionControl, type Ticket } from '../../../../src/mqtt/admission/index.ts'
import { LIMIT_INITIAL } from '../../../../src/mqtt/admission/limit.ts'
import { World } from '../../../simulation/simulator/world.ts'

const ARRIVAL_MS = 1_000

/** Admission control on a node that is too slow for its limit to grow. A lane that starts with `?` is unverified. */
function slowNode() {
  const world = new World({ seed: 1 })
  const { clock } = world
  const control = new AdmissionControl({
    clock,
    log: silentLogger,
    delay: Object.assign(new QueueingDelay(), { longestMs: () => ARRIVAL_MS }),
    schedule: (run) => void clock.after(0, run),
    freeConnections: () => 10_000,
  })
  const connect = (name: string, onArrived = () => {}) => {
    const outcome = { waitedMs: Number.POSITIVE_INFINITY }
    const onAdmitted = (waitedMs: number) => {
      outcome.waitedMs = waitedMs
      clock.after(ARRIVAL_MS, () => {
        control.end(ticket)
        onArrived()
      })
      return true
    }
    const ticket: Ticket = control.enter({ onAdmitted, onRefused: () => {} }, { name, isVerified: name[0] !== '?' }, 0)
    if (ticket.phase !== 'waiting') onAdmitted(0)
    return outcome
  }
  return { world, connect }
}

const LANES = [
  ['known', 'known'],
  ['known', '?new'],
  ['?new', 'known'],
  ['?new', '?new'],
]

test.each(LANES)('a waiting client (%s) gets its turn while further tenants (%s) keep arriving', async (own, other) => {
  const { world, connect } = slowNode()
  let tenants = 0
  const keepArriving = (): void => void connect(`${other}-${tenants++}`, keepArriving)
  for (let i = 0; i < 2 * LIMIT_INITIAL; i++) keepArriving()
  const client = connect(own)
  await world.run(WAIT_MS_MAX)
  expect(client.waitedMs).toBe(ARRIVAL_MS)
})

test.each(LANES)("a tenant's only client (%s) does not wait for the storm of another (%s)", (own, other) => {
  const { connect } = slowNode()
  for (let i = 0; i < 100; i++) connect(`${other}-storm`)
  expect(connect(own).waitedMs).toBe(0)
})

test('a known tenant does not wait behind unverified names that have their share', () => {
  const { connect } = slowNode()
  for (let i = 0; i < 100; i++) connect(`?${Math.floor(i / 20)}`)
  expect(connect('known').waitedMs).toBe(0)
})
