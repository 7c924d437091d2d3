import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { expect, onTestFinished, test } from 'vitest'
import type { Scheduler } from '../../../../src/base/scheduling/scheduler.ts'
import { paceClose } from '../../../../src/mqtt/listener/stages.ts'
import { until } from '../../../support/wait.ts'

async function pair() {
  const server = createServer().listen(0, '127.0.0.1')
  onTestFinished(() => void server.close())
  await once(server, 'listening')
  const client = connect((server.address() as AddressInfo).port, '127.0.0.1').on('error', () => {})
  const [[socket]] = (await Promise.all([once(server, 'connection'), once(client, 'connect')])) as [[Socket], unknown]
  const steps: (() => void)[] = []
  paceClose(socket, { depart: (step) => void steps.push(step) } as Scheduler)
  const state = { isClosed: false }
  socket
    .resume()
    .on('error', () => {})
    .on('close', () => (state.isClosed = true))
  return { client, socket, steps, state }
}

test.each([
  ['closes', (client: Socket) => client.end(), 2],
  ['resets', (client: Socket) => client.resetAndDestroy(), 1],
])('a socket whose peer %s it is closed in steps of the scheduler', async (_, leave, count) => {
  const { client, steps, state } = await pair()
  leave(client)
  for (let step = 0; step < count; step++) {
    await until(() => expect(steps.length).toBe(1))
    expect(state.isClosed).toBe(false)
    steps.pop()!()
  }
  await until(() => expect(state.isClosed).toBe(true))
})

test('a socket that the broker closes does not wait', async () => {
  const { socket, steps } = await pair()
  await once(socket.destroy(), 'close')
  expect(steps).toEqual([])
})
