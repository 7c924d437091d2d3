/** Work that touches every connection of a node is spread over turns of the event loop. */
import { afterEach, expect, test, vi } from 'vitest'
import { Scheduler } from '../../../../src/base/scheduling/scheduler.ts'
import { LIMIT_INITIAL } from '../../../../src/mqtt/admission/limit.ts'
import { SessionDriver } from '../../../../src/mqtt/lifecycle/session-driver.ts'
import { willOf } from '../session/values.ts'
import { type Client, Harness } from './harness.ts'

const DEVICES = 100
/** Each counted call takes 1 ms, and the scheduler's longest slice is 10 ms. */
const CALLS_PER_TURN_MAX = 12

afterEach(() => vi.restoreAllMocks())

/** Connects a fleet, and counts the calls of a connection's method in each turn. */
async function fleetCounting(method: 'renewSettings' | 'disconnect') {
  const spy = vi.spyOn(SessionDriver.prototype, method)
  const calls = () => spy.mock.calls.length
  const clock = { monotonic: calls, after: () => () => {} }
  const scheduler = new Scheduler({ clock, defer: (callback) => void setImmediate(callback) })
  const harness = await new Harness({ router: { scheduler } }).start()
  const devices: Client[] = []
  while (devices.length < DEVICES) {
    // Admission control admits only LIMIT_INITIAL clients until the clock advances.
    if (devices.push(await harness.subscriber('all', 1, { will: willOf() })) % LIMIT_INITIAL === 0)
      await harness.run(100)
  }
  let [before, most] = [0, 0]
  const watch = async (total: number) => {
    await harness.until(() => {
      most = Math.max(most, calls() - before)
      before = calls()
      return before >= total
    })
    return most
  }
  return { harness, scheduler, devices, watch }
}

test('changed settings reach a fleet in slices, and a change during the scan reaches all of it too', async () => {
  const { harness, devices, watch } = await fleetCounting('renewSettings')
  const watching = watch(2 * DEVICES)
  // This setting is applied without waiting for a tick.
  harness.settings.set(null, { sparkplugAware: true })
  await harness.settle(3)
  harness.settings.set(null, { sparkplugAware: true, filtersPerSessionMax: 1 })
  expect(await watching).toBeLessThanOrEqual(CALLS_PER_TURN_MAX)
  expect([await devices[0]!.subscribe('b'), await devices.at(-1)!.subscribe('b')]).toEqual([0x97, 0x97])
})

test('a shutdown that runs out of time for paced departures closes the rest in slices', async () => {
  const { harness, devices, watch } = await fleetCounting('disconnect')
  harness.inbox.detaches.shut()
  const stopped = harness.server.stop(3_000)
  await harness.pass(1_900)
  const [most] = await Promise.all([watch(DEVICES), harness.run(200)])
  expect(most).toBeLessThanOrEqual(CALLS_PER_TURN_MAX)
  expect(devices.filter(({ closed }) => !closed)).toEqual([])
  harness.inbox.detaches.open()
  await stopped
})

test('a shutdown ends in time, and no longer reads from the connections that it has yet to close', async () => {
  const { harness, scheduler, devices } = await fleetCounting('disconnect')
  harness.inbox.detaches.shut()
  const laterSlices = vi.spyOn(scheduler, 'add').mockImplementation(() => {})
  const stopped = harness.server.stop(3_000)
  await harness.pass(3_100)
  await stopped
  const open = devices.filter(({ closed }) => !closed)
  expect(open.length).toBeGreaterThan(DEVICES / 2)
  expect(open.filter(({ transport }) => !transport.paused)).toEqual([])
  const steps = [...laterSlices.mock.calls]
  laterSlices.mockRestore()
  for (const step of steps) scheduler.add(...step)
  await harness.until(() => devices.every(({ closed }) => closed))
})

test('subscribers whose routes were lost are disconnected in slices', async () => {
  const { harness, scheduler, devices, watch } = await fleetCounting('disconnect')
  const [most] = await Promise.all([watch(DEVICES), harness.table.routesLost(scheduler)])
  expect(most).toBeLessThanOrEqual(CALLS_PER_TURN_MAX)
  expect(devices.filter(({ closed }) => !closed)).toEqual([])
})

test('a ping is answered while the publishes of other connections wait for their turn', async () => {
  const { scheduler, devices } = await fleetCounting('disconnect')
  vi.spyOn(scheduler, 'congested', 'get').mockReturnValue(true)
  const waiting = vi.spyOn(scheduler, 'add').mockImplementation(() => {})
  devices[0]!.publish('reply')
  devices[1]!.send({ type: 'pingreq' })
  await devices[1]!.expect('pingresp')
  expect(waiting).toHaveBeenCalledTimes(1)
})
