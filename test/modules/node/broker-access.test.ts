import { expect, test, vi } from 'vitest'
import { HybridClock } from '../../../src/base/time/hlc.ts'
import { NO_BYTES } from '../../../src/domain/message.ts'
import type { MqttParts } from '../../../src/mqtt/index.ts'
import { brokerAccess } from '../../../src/node/broker-access.ts'
import { ManualClock, tenant } from '../plugin/helpers.ts'

test('a plugin cannot publish to an invalid topic', async () => {
  const publishMessage = vi.fn(async () => 1)
  const services = { router: { publish: publishMessage }, hlc: new HybridClock() } as unknown as MqttParts
  const publish = (topic: string) => brokerAccess(services, new ManualClock()).publish(tenant('t'), topic, NO_BYTES)
  for (const topic of ['', 'a/+', 'a/#', 'a\0', 'x'.repeat(65_536)])
    await expect(publish(topic)).rejects.toMatchObject({ code: 'INVALID_ARGUMENT' })
  expect(await publish('a/b')).toBe(1)
  expect(publishMessage).toHaveBeenCalledOnce()
})
