import { expect, test, vi } from 'vitest'
import { BrokerError } from '../../src/base/errors.ts'
import { describeReasonCode } from '../../src/mqtt-client/client.ts'
import { isPermanentRefusal, repeatCommand, repeatIfAllowed } from './repeat.ts'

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
  ['a refused subscription', Object.assign(new Error('Subscribe error'), { packet: { granted: [0x83] } }), 2],
  ['a closed connection', new Error('Connection closed'), 1],
  ['a denied MQTT request', mqttError(0x87), 1],
  ['an error without a code', new TypeError('fetch failed'), 1],
])('after %s, the number of requests is right', async (_, first, requests) => {
  const request = vi.fn(async (): Promise<unknown> => 'done')
  request.mockImplementationOnce(() => (first instanceof Error ? Promise.reject(first) : Promise.resolve(first)))
  const outcome = await repeatIfAllowed(request).catch((error) => error)
  expect(outcome).toBe(requests === 2 ? 'done' : first)
  expect(request).toHaveBeenCalledTimes(requests)
})

test('a request is also repeated after the refusals that the caller expects', async () => {
  const request = vi
    .fn(async (): Promise<unknown> => 'done')
    .mockResolvedValueOnce(problem(409, 'CONFLICT'))
    .mockRejectedValueOnce(new Error('Connection closed'))
    .mockRejectedValueOnce(Object.assign(new Error('connect'), { code: 'ECONNREFUSED' }))
  expect(await repeatIfAllowed(request, ['CONFLICT', 'DISCONNECTED'])).toBe('done')
})

test.each([
  ['GET /a on n1: 404 {"code":"NOT_FOUND"}', true],
  ['POST /a on n1: 409 {"code":"CONFLICT"}', false],
  ['GET /a on n1: 503 {"code":"RANGE_HALTED"}', false],
  ['CONNECT of a was refused with code 135', true],
  ['CONNECT of a was refused with code 136', false],
  ['The connection closed before connack: []', false],
])('"%s" is a permanent refusal, if CONFLICT is expected: %s', (message, isPermanent) => {
  expect(isPermanentRefusal(new Error(message), ['CONFLICT'])).toBe(isPermanent)
})

test.each([
  [1, 'A command on range "cluster-1" timed out: no response', true],
  [1, 'Cannot list: request to process 7 failed: socket hang up', true],
  [1, 'Cannot drain n1: no other node is ready to serve its clients', true],
  [4, '', true],
  [1, `The broker refused the connection: ${describeReasonCode(0x88)}`, true],
  [1, `The broker refused the connection: ${describeReasonCode(0x87)}`, false],
  [1, 'Cannot list: request to process 7 failed: an API token is required', false],
  [1, 'Unknown node "n9"; the nodes are n1', false],
  [2, "unknown option '--retry'", false],
])('exit code %i with "%s" allows a repeat, if a refused drain is expected: %s', async (code, stderr, isAllowed) => {
  const run = vi
    .fn(async () => ({ code: 0, stdout: 'done', stderr: '' }))
    .mockResolvedValueOnce({ code, stdout: '', stderr })
  const outcome = await repeatCommand('drain', run, [/Cannot drain/]).then(({ stdout }) => stdout, String)
  expect(outcome).toBe(isAllowed ? 'done' : `Error: "drain" exited with code ${code}: ${stderr}`)
})
