import { expect, test } from 'vitest'
import { Scheduler } from '../../../../src/base/scheduling/scheduler.ts'
import { CLOSING_MAX, CLOSING_MS_MAX, Redirector } from '../../../../src/mqtt/lifecycle/redirector.ts'
import { World } from '../../../simulation/simulator/world.ts'

/** Drains 5,000 clients at 5,000 a second. Their sessions close only when the test calls the functions in `closing`. */
async function drain() {
  const world = new World({ seed: 1 })
  const machine = world.process('n1')
  machine.restart()
  const clock = machine.clock()
  const closing: (() => void)[] = []
  const connections = new Set()
  for (let i = 0; i < 5_000; i++) {
    const connection = {
      tenant: 'acme',
      session: { state: 'open', agreement: { version: 5 } },
      openedAtMs: Number.NEGATIVE_INFINITY,
      willDelaySeconds: null,
      disconnect() {
        connections.delete(connection)
        return new Promise((resolve) => closing.push(resolve))
      },
    }
    connections.add(connection)
  }
  const scheduler = new Scheduler({ clock, defer: machine.defer() })
  const redirector = new Redirector(connections, { clock, scheduler }, () => false)
  redirector.drain({ perSecond: 5_000, to: [] })
  await world.run(1_050)
  return { world, closing, redirector }
}

test('a drain waits while many sessions are being closed, and does not make up for that time', async () => {
  const { world, closing, redirector } = await drain()
  expect(redirector.movedTotal).toBe(CLOSING_MAX)
  for (const close of closing.splice(0)) close()
  await world.run(100)
  expect(redirector.movedTotal).toBe(CLOSING_MAX + 501)
})

test('a drain continues if no session can be closed', async () => {
  const { world, redirector } = await drain()
  await world.run(CLOSING_MS_MAX)
  expect(redirector.movedTotal).toBe(2 * CLOSING_MAX)
  await world.run(4 * CLOSING_MS_MAX)
  expect(redirector.movedTotal).toBe(5_000)
})
