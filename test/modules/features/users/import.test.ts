/** Keeps the stored users in line with a file, on a running node. */
import { writeFileSync } from 'node:fs'
import { afterAll, beforeAll, expect, test, vi } from 'vitest'
import { createProgram } from '../../../../src/cli/program.ts'
import { startBroker, type TestBroker } from '../../../support/broker.ts'
import { repeatIfAllowed } from '../../../support/repeat.ts'

let broker: TestBroker

beforeAll(async () => {
  broker = await startBroker({ set: ['plugins.auth=builtin', 'store.engine=memory'] })
  expect((await repeatIfAllowed(() => call('PUT /tenants/ready/roles/r', { rules: [] }))).status).toBe(200)
})
afterAll(() => broker.stop())

async function call(route: string, body?: object | string) {
  const [method, path] = route.split(' ') as [string, string]
  const isJson = typeof body === 'object'
  const content = {
    headers: isJson ? { 'content-type': 'application/json' } : {},
    body: isJson ? JSON.stringify(body) : (body ?? null),
  }
  const response = await fetch(`${broker.api}/api/v1${path}`, { method, ...content })
  return { status: response.status, json: (await response.json()) as Record<string, unknown> }
}

/** Runs a command in this process, and returns its exit code and output. */
async function cli(...words: string[]): Promise<[number, string]> {
  const result: [number, string] = [-1, '']
  const write = vi.spyOn(process.stdout, 'write').mockImplementation((text) => {
    result[1] += text
    return true
  })
  const program = createProgram((code) => {
    result[0] = code
  })
  await program.parseAsync([...words, '--api', broker.api], { from: 'user' }).finally(() => write.mockRestore())
  return result
}

test('an empty roles cell and a deleted role gain nobody access', async () => {
  const mayPublish = async (user: string) =>
    (await cli('users', 'test', `plant/${user}`, 'publish', 'billing'))[0] === 0
  await cli('roles', 'set', 'pump', 'allow publish pumps/%u', '--tenant', 'plant')
  await call('POST /tenants/plant/users', { name: 'pump-7', roles: ['pump'] })
  await call('POST /tenants/plant/users', { name: 'bare' })
  expect(await mayPublish('bare')).toBe(false)
  await cli('roles', 'set', 'default', 'allow both #', '--tenant', 'plant')
  const update = await call(
    'POST /tenants/plant/user-import?onConflict=update',
    'name,password,roles\npump-7,a-new-password,\n',
  )
  expect([update.json.updated, await mayPublish('pump-7'), await mayPublish('bare')]).toEqual([1, false, true])

  for (const [role, user] of [
    ['pump', 'pump-7'],
    ['default', 'bare'],
  ] as const) {
    await expect(cli('roles', 'delete', role, '--tenant', 'plant')).rejects.toThrow(`users have it, such as "${user}"`)
    await cli('roles', 'delete', role, '--tenant', 'plant', '--yes')
    expect(await mayPublish(user)).toBe(false)
  }
})

test('an import with --prune makes a tenant match the file, and a repeated one changes nothing', async () => {
  const file = `${broker.data}/fleet.csv`
  const run = async (...flags: string[]) =>
    (await cli('users', 'import', file, '--tenant', 'fleet', '--on-conflict', 'update', '--prune', ...flags))[1]
  const names = async (tenant: string) =>
    ((await call(`GET /tenants/${tenant}/users`)).json.users as { name: string }[]).map(({ name }) => name)
  await call('POST /tenants/bystander/users', { name: 'gone' })
  writeFileSync(file, 'name,password,client_id\nkept,pw,\nedited,,a\ngone,,\n')
  expect(await run()).toMatch(/^3 created, 0 updated, 0 deleted, 0 skipped/)
  writeFileSync(file, 'name,password,client_id\nkept,pw,\nedited,,b\n')
  expect(await run('--dry-run')).toContain(
    '0 created, 1 updated, 1 unchanged, 1 deleted, 0 skipped\nwould delete fleet/gone\n',
  )
  expect(await names('fleet')).toEqual(['edited', 'gone', 'kept'])
  expect(await run()).toContain('0 created, 1 updated, 1 unchanged, 1 deleted, 0 skipped\ndeleted fleet/gone\n')
  expect([await names('fleet'), await names('bystander')]).toEqual([['edited', 'kept'], ['gone']])
  expect(JSON.parse(await run('--json'))).toMatchObject({ created: 0, updated: 0, unchanged: 2, deleted: [] })
})
