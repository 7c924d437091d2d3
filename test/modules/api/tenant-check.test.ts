import { once } from 'node:events'
import { expect, onTestFinished, test } from 'vitest'
import type { ApiRoute } from '../../../src/api/index.ts'
import type { TenantId } from '../../../src/domain/ids.ts'
import { TenantStates } from '../../../src/tenant/index.ts'
import { echo, openTestApi, token } from './helpers.ts'

const ACME = 'acme' as TenantId
const path = '/tenants/:tenant/things'

async function open(tenants: TenantStates, routes: ApiRoute[]) {
  const api = await openTestApi({ tenants, routes, tokens: [token('ops', 'admin'), token('own', 'admin', ACME)] })
  onTestFinished(() => api.stop())
  return async (name: string, method: string, rest = '/things'): Promise<number> => {
    const url = `http://127.0.0.1:${api.address.split(':').at(-1)}/api/v1/tenants/acme${rest}`
    return (await fetch(url, { method, headers: { authorization: `Bearer secret-of-${name}` } })).status
  }
}

test('while a tenant is deleted, the operator can only read it and repeat the deletion', async () => {
  const states = new TenantStates()
  const call = await open(states, [
    echo({ path }),
    echo({ path, method: 'PUT' }),
    echo({ path: '/tenants/:tenant', method: 'DELETE', inAnyState: true }),
  ])
  states.set(ACME, 'deleting')
  expect([await call('ops', 'GET'), await call('ops', 'PUT'), await call('ops', 'DELETE', '')]).toEqual([200, 409, 200])
  expect(await call('own', 'GET')).toBe(403)
})

test.each([
  ['own', 'suspended', 403],
  ['ops', 'deleting', 409],
] as const)('a waiting request of the token %s ends when the state becomes %s', async (name, state, status) => {
  const states = new TenantStates()
  const route = echo({
    path,
    method: 'POST',
    handle: async ({ signal }) => {
      setImmediate(() => states.set(ACME, state))
      await once(signal(), 'abort')
      throw signal().reason
    },
  })
  expect(await (await open(states, [route]))(name, 'POST')).toBe(status)
})

test("a node that is behind catches up before it accepts a tenant's token", async () => {
  const states: TenantStates = new TenantStates(() =>
    new Promise(setImmediate).then(() => states.set(ACME, 'suspended')),
  )
  expect(await (await open(states, [echo({ path })]))('own', 'GET')).toBe(403)
})
