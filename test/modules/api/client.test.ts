import { expect, test } from 'vitest'
import { httpCallOf } from '../../../src/api-client/client.ts'

const never = () => false

test('parameters are encoded, lists are repeated, and absent values are omitted', () => {
  const query = { filter: ['a/#', 'b&c'], retained: false, after: null, limit: undefined }
  expect(httpCallOf('GET /tenants/{tenant}/messages', { params: { tenant: 'a/b?' }, query }, never)).toEqual({
    method: 'GET',
    path: '/api/v1/tenants/a%2Fb%3F/messages?filter=a%2F%23&filter=b%26c&retained=false',
    headers: {},
    body: null,
  })
})

test("a scope selects the tenant's path, and a transport can move a parameter to the query", () => {
  const input = { scope: 'acme', params: { kind: 'client', value: '..' }, body: { reason: undefined, seconds: 1 } }
  expect(httpCallOf('PUT /bans/{kind}/{value}', input, (_, value) => value === '..')).toEqual({
    method: 'PUT',
    path: '/api/v1/tenants/acme/bans/client/-?value=..',
    headers: { 'content-type': 'application/json' },
    body: '{"seconds":1}',
  })
})
