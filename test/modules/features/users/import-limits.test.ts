/**
 * A real node refuses a file at the first user beyond a limit. Each file has an invalid user a little further on, which
 * would be reported instead if the node had parsed that far.
 */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { generateSecret } from '../../../../src/auth/generated-secret.ts'
import { NodeProcess } from '../../../support/node-process.ts'

const { passwordHash } = generateSecret()
const data = mkdtempSync(join(tmpdir(), 'flockmq-import-limits-'))
const node = new NodeProcess(data, {
  engine: 'memory',
  set: ['plugins.auth=builtin', 'api.insecure=true', 'api.usersPerTenantMax=20000'],
})

beforeAll(async () => {
  await node.start()
  await node.ready()
})

afterAll(async () => {
  await node.kill()
  rmSync(data, { recursive: true })
})

function namesOf(count: number, limit: number): string[] {
  return Array.from({ length: count }, (_, index) => (index === limit + 1_000 ? 'a\u0001' : `x${index.toString(36)}`))
}

async function upload(query: string, body: string): Promise<string> {
  const response = await fetch(`${node.api}/api/v1/tenants/default/user-import?${query}`, { method: 'POST', body })
  return `${response.status} ${((await response.json()) as { detail: string }).detail}`
}

test.each<[format: string, count: number, write: (names: string[]) => string]>([
  ['CSV', 680_000, (names) => `name\n${names.join('\n')}`],
  ['JSON Lines', 20_000, (names) => names.map((name) => JSON.stringify({ name })).join('\n')],
  ['a JSON array', 20_000, (names) => JSON.stringify(names.map((name) => ({ name })))],
])('the limit on generated secrets ends the parsing of %s', async (_, count, write) => {
  expect(await upload('generate=true', write(namesOf(count, 10_000)))).toMatch(/^400 .* at most 10000 secrets/)
})

test('the limit on plaintext passwords ends the parsing', async () => {
  const rows = namesOf(2_000, 100).map((name) => `${name},secret\n`)
  expect(await upload('', `name,password\n${rows.join('')}`)).toMatch(/^400 .* at most 100 plaintext passwords/)
})

test("the limit on a tenant's users ends the parsing of a mosquitto password file", async () => {
  const lines = namesOf(22_000, 20_000).map((name) => `${name}:${passwordHash}\n`)
  expect(await upload('', lines.join(''))).toBe(
    '429 Cannot add 20001 or more to the 0 users of tenant "default": the limit is 20000 (api.usersPerTenantMax)',
  )
})
