import { expect, test } from 'vitest'
import type { ApiRequest, ApiRoute, EventSink } from '../../../src/api/index.ts'
import { withNodeNamesInErrors } from '../../../src/api/route-wrappers.ts'
import { BrokerError } from '../../../src/base/errors.ts'
import type { Member } from '../../../src/cluster/member-list.ts'
import { NodeNames } from '../../../src/cluster/node-names.ts'
import { NODE_SERVICE } from '../../../src/features/cluster/node-service/service.ts'
import { InProcessServices } from '../rpc/service-rig.ts'

const members = [{ id: '3bfc5946-97a3', name: 'n3', state: 'alive', roles: [] }] as unknown as Member[]
const fail = () => Promise.reject(new BrokerError('TIMEOUT', 'No answer from node "3bfc5946-97a3" in time'))

test('error messages show node names instead of ids', async () => {
  const place = { method: 'GET', path: '/things', role: 'read', tag: 'things', summary: 'Fails.' } as const
  const routes = withNodeNamesInErrors(
    [
      { ...place, handle: fail },
      { ...place, stream: fail },
    ],
    new NodeNames(() => members),
  )
  const [first, second] = routes as [Extract<ApiRoute, { handle: unknown }>, Extract<ApiRoute, { stream: unknown }>]
  const problem = { code: 'TIMEOUT', message: 'No answer from node "n3" in time' }
  await expect(first.handle({} as ApiRequest)).rejects.toMatchObject(problem)
  await expect(second.stream({} as ApiRequest, {} as EventSink)).rejects.toMatchObject(problem)
  const { silent } = await new InProcessServices(() => members).hub('other').client(NODE_SERVICE).all(fail)
  expect(silent).toEqual([{ node: 'n3', error: problem.message }])
})

test('so do the errors within a result, but not its data', async () => {
  const text = 'No answer from 3bfc5946-97a3'
  const result = {
    retainedError: text,
    silent: [{ node: 'n1', error: text }],
    payload: text,
    userProperties: { error: text },
  }
  const place = { method: 'GET', path: '/things', role: 'read', tag: 'things', summary: 'Lists.' } as const
  const [route] = withNodeNamesInErrors([{ ...place, handle: () => result }], new NodeNames(() => members))
  const named = 'No answer from n3'
  expect(await (route as Extract<ApiRoute, { handle: unknown }>).handle({} as ApiRequest)).toEqual({
    ...result,
    retainedError: named,
    silent: [{ node: 'n1', error: named }],
  })
})
