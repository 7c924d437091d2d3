import { expect, test, vi } from 'vitest'
import { BrokerError } from '../../src/base/errors.ts'
import { repeatIfAllowed } from './repeat.ts'

const problem = (status: number, code: string) => Response.json({ code }, { status })
const mqttError = (code: number) => Object.assign(new Error('Publish error'), { code })

test.each<[string, object, number]>([
  ['a retryable error', new BrokerError('NO_QUORUM', 'no quorum'), 2],
  ['a permanent error', new BrokerError('NOT_FOUND', 'not found'), 1],
  ['a retryable problem', problem(409, 'NOT_LEADER'), 2],
  ['a permanent problem', problem(409, 'CONFLICT'), 1],
  ['a parsed retryable problem', { status: 504, body: { code: 'TIMEOUT' } }, 2],
  ['an internal error', problem(500, 'INTERNAL'), 1],
  ['a quoted retryable problem', new Error('PUT /a failed: {"status":503,"code":"UNAVAILABLE"}'), 2],
  ['a busy MQTT server', mqttError(0x89), 2],
  ['a denied MQTT request', mqttError(0x87), 1],
  ['an error without a code', new TypeError('fetch failed'), 1],
])('after %s, the number of requests is right', async (_, first, requests) => {
  const request = vi.fn(async (): Promise<unknown> => 'done')
  request.mockImplementationOnce(() => (first instanceof Error ? Promise.reject(first) : Promise.resolve(first)))
  const outcome = await repeatIfAllowed(request).catch((error) => error)
  expect(outcome).toBe(requests === 2 ? 'done' : first)
  expect(request).toHaveBeenCalledTimes(requests)
})
