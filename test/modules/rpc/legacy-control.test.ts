import { expect, test } from 'vitest'
import { BrokerError } from '../../../src/base/errors.ts'
import type { NodeId } from '../../../src/domain/ids.ts'
import type { IncomingCall, Peers, RequestHandler, ResponseCallback } from '../../../src/rpc/index.ts'
import { LegacyControl } from '../../../src/rpc/legacy-control.ts'

/** Fake peers that loop every request back to the same node. */
function world() {
  let handler: RequestHandler<object | null, object>
  const dispatch = (request: object | null, callback: ResponseCallback<object>) => {
    const call: Partial<IncomingCall<object>> = {
      answer: (value) => callback(null, value),
      fail: (error) => callback(error, null),
    }
    handler(request, call as IncomingCall<object>)
  }
  const peers = {
    handleRequests: (_channel: unknown, given: typeof handler) => {
      handler = given
    },
    request: (_to: NodeId, _channel: unknown, request: object, _options: unknown, callback: ResponseCallback<object>) =>
      dispatch(request, callback),
  } as unknown as Peers
  return { control: new LegacyControl(peers), dispatch }
}

test('requests fail while the node is starting or stopping, and succeed in between', async () => {
  const { control } = world()
  control.handle('status', () => ({ name: 'n1' }))
  await expect(control.request('n1' as NodeId, { ask: 'status' })).rejects.toMatchObject({ code: 'UNAVAILABLE' })
  control.serving = true
  expect(await control.request('n1' as NodeId, { ask: 'status' })).toEqual({ name: 'n1' })
  control.serving = false
  await expect(control.request('n1' as NodeId, { ask: 'status' })).rejects.toMatchObject({ code: 'UNAVAILABLE' })
})

test.each([[{ ask: 'the moon' }], [{}], [null]])('an unknown operation is refused: %j', (request) => {
  const { control, dispatch } = world()
  control.serving = true
  let refused: BrokerError | null = null
  dispatch(request, (error) => {
    refused = error
  })
  expect(refused).toMatchObject({ code: 'INVALID_ARGUMENT' })
})

test('registered handlers serve their operations, and their errors are returned', async () => {
  const { control } = world()
  control.serving = true
  control.handle('sum', ({ a, b }) => ({ sum: Number(a) + Number(b) }))
  control.handle('refuse', async () => {
    throw new BrokerError('NOT_LEADER', 'No')
  })
  control.handle('break', () => {
    throw new TypeError('Oh')
  })
  const node = 'n1' as NodeId
  expect(await control.request(node, { ask: 'sum', a: 1, b: 2 })).toEqual({ sum: 3 })
  await expect(control.request(node, { ask: 'refuse' })).rejects.toMatchObject({ code: 'NOT_LEADER', message: 'No' })
  await expect(control.request(node, { ask: 'break' })).rejects.toMatchObject({ code: 'UNAVAILABLE' })
  control.serving = false
  await expect(control.request(node, { ask: 'sum' })).rejects.toMatchObject({ code: 'UNAVAILABLE' })
})
