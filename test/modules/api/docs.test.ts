import { Validator } from '@seriousme/openapi-schema-validator'
import { afterEach, expect, test } from 'vitest'
import type { Api } from '../../../src/api/index.ts'
import { echo, openTestApi } from './helpers.ts'

let api: Api
afterEach(() => api.stop())

test('the OpenAPI document reflects the route definition', async () => {
  const body = { type: 'object', required: ['value'], properties: { value: { type: 'string' } } }
  const route = echo({
    method: 'PUT',
    path: '/things/:id/parts',
    role: 'operate',
    body,

    params: { id: { type: 'string', maxLength: 9 } },
    query: { dry: { type: 'boolean' }, at: { type: 'string' } },
    requiredQuery: ['at'],
  })
  api = await openTestApi({ routes: [route, echo({ path: '/things/:id/parts' })] })
  const response = await fetch(`${api.address}/api/docs/openapi.json`)
  const document = (await response.json()) as { paths: Record<string, Record<string, { operationId: string }>> }
  expect(await new Validator().validate(document)).toEqual({ valid: true })
  expect(Object.keys(document.paths)).toEqual(['/healthz', '/readyz', '/metrics', '/api/v1/things/{id}/parts'])
  const { put, get } = document.paths['/api/v1/things/{id}/parts']!
  expect(get!.operationId).toBe('getThingsByIdParts')
  expect(put).toMatchObject({
    operationId: 'putThingsByIdParts',
    'x-role': 'operate',
    tags: ['things'],
    summary: 'Echoes.',
    parameters: [
      { name: 'id', in: 'path', required: true, schema: { type: 'string', maxLength: 9 } },
      { name: 'dry', in: 'query', schema: { type: 'boolean' } },
      { name: 'at', in: 'query', required: true, schema: { type: 'string' } },
    ],
    requestBody: { required: true, content: { 'application/json': { schema: { additionalProperties: false } } } },
  })
})

test('the docs page uses no scripts or external resources, and escapes its content', async () => {
  api = await openTestApi({ routes: [echo({ summary: 'Is <b>bold</b> & "new".', tag: 'odd "tag"' })] })
  const response = await fetch(`${api.address}/api/docs`)
  const policy = response.headers.get('content-security-policy')!
  expect(policy).toMatch(/^default-src 'none'; style-src 'sha256-[\w+/]{43}='; /)
  const page = await response.text()
  expect(response.headers.get('content-type')).toBe('text/html; charset=utf-8')
  expect(page).toContain('Is &lt;b&gt;bold&lt;/b&gt; &amp; &quot;new&quot;.')
  expect(page).toContain('<tr id="NO_QUORUM">')
  expect(page).not.toMatch(/<script|<link|<img|style=|https?:(?!\/\/127\.0\.0\.1)/)
})

test("the curl examples use this node's address and all required parameters", async () => {
  const part = {
    type: 'object',
    required: ['topic'],
    properties: { topic: { type: 'string' }, qos: { type: 'integer' } },
  }
  const parts = { type: 'array', items: part }
  const body = { type: 'object', required: ['count', 'parts'], properties: { count: { type: 'integer' }, parts } }
  const query = { at: { type: 'string' }, limit: { type: 'integer' } }
  api = await openTestApi({
    routes: [
      echo({ path: '/things/:id', query, requiredQuery: ['at'] }),
      echo({ method: 'POST', body }),
      echo({ path: '/all' }),
    ],
  })
  const page = await (await fetch(`${api.address}/api/docs`)).text()
  const examples = [...page.matchAll(/<pre>(curl .*?)<\/pre>/g)].map(([, text]) => text!.replaceAll('&quot;', '"'))
  const start = 'curl -H "Authorization: Bearer $TOKEN"'
  expect(examples).toEqual([
    `curl ${api.address}/healthz`,
    `curl ${api.address}/readyz`,
    `${start} ${api.address}/metrics`,
    `${start} '${api.address}/api/v1/things/ID?at=AT'`,
    `curl -X POST -H "Authorization: Bearer $TOKEN" --json '{"count":COUNT,"parts":[{"topic":"TOPIC"}]}' ${api.address}/api/v1/things`,
    `${start} ${api.address}/api/v1/all`,
  ])
})
