import { expect, onTestFinished, test, vi } from 'vitest'
import { silentLogger } from '../../../../src/base/logging.ts'
import { QueueingDelay } from '../../../../src/base/scheduling/queueing-delay.ts'
import { AdmissionControl, type Ticket } from '../../../../src/mqtt/admission/index.ts'
import { AdaptiveLimit } from '../../../../src/mqtt/admission/limit.ts'
import { PASSES } from '../../../../src/mqtt/admission/preferred-clients.ts'
import { World } from '../../../simulation/simulator/world.ts'

const [BACK_END, DEVICE] = ['192.0.2.1', '192.0.2.2']

/** Admission control that admits nothing until `drain` is called, and then one connection at a time. */
function scene() {
  const world = new World({ seed: 1 })
  const limit = vi.spyOn(AdaptiveLimit.prototype, 'value', 'get').mockReturnValue(0)
  onTestFinished(() => limit.mockRestore())
  const fillingConsumers = vi.fn(async () => [{ inbox: 'billing', address: BACK_END }])
  const control = new AdmissionControl({
    clock: world.clock,
    log: silentLogger,
    delay: new QueueingDelay(),
    schedule: (run) => void world.clock.after(0, run),
    freeConnections: () => 10_000,
    fillingConsumers,
  })
  const admitted: string[] = []
  const enter = (count: number, lane: string, clientId: string | null, address = DEVICE) => {
    for (let i = 0; i < count; i++) {
      const onAdmitted = () => {
        admitted.push(`${lane} ${clientId} ${address}`)
        control.end(ticket)
        return true
      }
      const applicant = { claim: { clientId, address }, onAdmitted, onRefused: () => {} }
      const ticket: Ticket = control.enter(applicant, { name: lane, isVerified: true }, 0)
    }
  }
  const drain = async () => {
    limit.mockReturnValue(1)
    await world.runUntil(() => !control.hasWaiting)
    return admitted
  }
  return { world, enter, drain, fillingConsumers }
}

test.each([
  ['its client id', 'billing', DEVICE],
  ['its address before a handshake', null, BACK_END],
])('a consumer that already waits is recognized by %s', async (_, clientId, address) => {
  const { world, enter, drain } = scene()
  enter(20, 'a', null)
  enter(1, 'a', clientId, address)
  enter(20, 'a', 'device', BACK_END)
  await world.run(600)
  expect((await drain())[0]).toBe(`a ${clientId} ${address}`)
})

test('clients that claim the id of a consumer take no turn of another tenant, and few of their own', async () => {
  const { world, enter, drain } = scene()
  enter(1, 'a', 'billing', BACK_END)
  enter(50, 'a', 'billing')
  enter(50, 'a', 'device')
  enter(50, 'b', 'device')
  await world.run(600)
  const first = (await drain()).slice(0, 40)
  const count = (prefix: string) => first.filter((each) => each.startsWith(prefix)).length
  expect([count('b'), count(`a billing ${DEVICE}`), count(`a billing ${BACK_END}`)]).toEqual([20, PASSES, 1])
  expect(first[2]).toBe(`a device ${DEVICE}`)
})

test('a failed listing keeps the previous one, and none is made unless connections wait', async () => {
  const { world, enter, drain, fillingConsumers } = scene()
  enter(5, 'a', 'device')
  await world.run(600)
  fillingConsumers.mockRejectedValue(new Error('no quorum'))
  await world.run(1_000)
  enter(1, 'a', 'billing')
  enter(5, 'a', 'device')
  expect((await drain())[0]).toBe(`a billing ${DEVICE}`)
  await world.run(10_000)
  expect(fillingConsumers).toHaveBeenCalledTimes(2)
})

test('an address that a consumer shares with many devices delays no other consumer', async () => {
  const { world, enter, drain, fillingConsumers } = scene()
  fillingConsumers.mockResolvedValue([BACK_END, DEVICE].map((address) => ({ inbox: address, address })))
  enter(1, 'a', null, BACK_END)
  enter(20, 'a', null)
  await world.run(600)
  enter(20, 'a', null)
  expect((await drain())[0]).toBe(`a null ${BACK_END}`)
})
