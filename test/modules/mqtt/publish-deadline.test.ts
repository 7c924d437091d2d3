import { setImmediate as nextTurn } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { MQTT_SERVICE } from '../../../src/mqtt/service.ts'
import { ManualClock } from '../plugin/helpers.ts'
import { InProcessServices } from '../rpc/service-rig.ts'

test('a publish through another node outlasts a long broadcast, but not that node', async () => {
  const members = ['api', 'mqtt'].map((id) => ({ id, name: id, state: 'alive', roles: [id] }))
  const clock = new ManualClock()
  const services = new InProcessServices(() => members, clock)
  services.hub('mqtt').serve(MQTT_SERVICE, { publish: () => new Promise(() => {}) })
  let failure = null
  const { any } = services.hub('api').client(MQTT_SERVICE, null)
  any.publish({ tenant: 'acme' }).catch((error) => (failure = error))
  await nextTurn()
  clock.advance(300_000)
  await nextTurn()
  expect(failure).toBeNull()
  members[1].state = 'dead'
  clock.advance(1_000)
  await nextTurn()
  expect(failure).toMatchObject({ code: 'TIMEOUT', message: 'No response to Publish: node mqtt is down' })
  expect(clock.pending).toBe(0)
})
