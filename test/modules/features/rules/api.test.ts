/** Manages rules through the API of a real node. */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Ajv2020 } from 'ajv/dist/2020.js'
import { afterAll, beforeAll, expect, onTestFinished, test, vi } from 'vitest'
import { parse } from 'yaml'
import { closed } from '../../../../src/api/validation.ts'
import { run } from '../../../../src/cli/index.ts'
import { RULES, TEST_RESULT } from '../../../../src/features/rules/schemas.ts'
import { RULE_LIMITS } from '../../../../src/rules/contract.ts'
import { startBroker, type TestBroker } from '../../../support/broker.ts'
import { until } from '../../../support/wait.ts'
import { apiOf, connect, dropRule, EXAMPLE, EXAMPLE_NAMES, namesOf } from './helpers.ts'

const tokenOf = (name: string) => `${name}-0123456789abcdef0123456789abcdef`
const TOKENS = [
  ...['read', 'publish', 'operate', 'admin'].flatMap((role) => [
    `api.tokens.${role}.token=${tokenOf(role)}`,
    `api.tokens.${role}.role=${role}`,
  ]),
  ...[`token=${tokenOf('other')}`, 'role=admin', 'tenant=other'].map((setting) => `api.tokens.other.${setting}`),
]
const ajv = new Ajv2020({ strictTypes: false })
let broker: TestBroker
const as = (name: string) => apiOf(broker.api, tokenOf(name))
const call: ReturnType<typeof apiOf> = (...request) => as('admin')(...request)

beforeAll(async () => {
  broker = await startBroker({ set: [...TOKENS, 'tenants.plain.retainEnabled=false'] })
})
afterAll(() => broker?.stop())

test('a rule goes last, keeps its place when replaced, and moves with before and after', async () => {
  const put = async (name: string, query = '') =>
    (await call('PUT', `/tenants/order/rules/${name}${query}`, dropRule(name))).body
  expect(await put('a')).toMatchObject({ created: true, names: ['a'], unreachable: [] })
  expect((await put('b')).names).toEqual(['a', 'b'])
  expect((await put('c', '?before=a')).names).toEqual(['c', 'a', 'b'])
  expect(await put('a')).toMatchObject({ created: false, names: ['c', 'a', 'b'] })
  expect((await put('c', '?after=a')).names).toEqual(['a', 'c', 'b'])
  for (const query of ['?before=x', '?before=c', '?before=a&after=b']) expect((await put('c', query)).status).toBe(400)
  expect((await call('PUT', '/tenants/order/rules/a', dropRule('b'))).status).toBe(400)
  expect((await call('DELETE', '/tenants/order/rules/c')).body.names).toEqual(['a', 'b'])
  for (const method of ['GET', 'DELETE']) expect((await call(method, '/tenants/order/rules/c')).status).toBe(404)
  expect((await call('GET', '/rules')).body.tenants).toContainEqual({ tenant: 'order', rules: 2, broken: 0 })
})

test('of two editors with the same version one wins, and edits without a version all apply', async () => {
  const path = '/tenants/race/rules'
  const { version } = (await call('PUT', path, { rules: [dropRule('a')], version: 0 })).body
  expect((await call('GET', path)).body.version).toBe(version)
  const both = await Promise.all(['b', 'c'].map((name) => call('PUT', path, { rules: [dropRule(name)], version })))
  expect(both.map(({ status }) => status).sort()).toEqual([200, 409])
  expect((await call('PUT', `${path}/d?version=${version}`, dropRule('d'))).status).toBe(409)
  expect((await call('DELETE', `${path}/b?version=${version}`)).status).toBe(409)
  await Promise.all(['e', 'f', 'g'].map((name) => call('PUT', `${path}/${name}`, dropRule(name))))
  expect(
    namesOf((await call('GET', path)).body)
      .slice(1)
      .sort(),
  ).toEqual(['e', 'f', 'g'])
  expect((await call('PUT', path, { rules: [] })).body).toMatchObject({ version: 0, names: [] })
})

test('a mistake or an exceeded limit is refused with its place, and changes nothing', async () => {
  const path = '/tenants/wrong/rules'
  const put = (...rules: unknown[]) => call('PUT', path, { rules })
  await put(dropRule('kept'))
  expect(await put(dropRule('a'), { ...dropRule('b'), when: 'payload.x > nope' })).toMatchObject({
    status: 400,
    body: { code: 'INVALID_ARGUMENT', mistake: { rule: 'b', index: 1, field: 'when', position: 13 } },
  })
  expect((await put({ ...dropRule('a'), wen: 'true' })).body.mistake).toMatchObject({ rule: 'a', field: 'wen' })
  expect((await put({ name: 'a', filter: 'a', set: { topic: '$SYS/x' } })).body.mistake.field).toBe('set.topic')
  const many = Array.from({ length: RULE_LIMITS.rulesPerTenant }, (_, index) => dropRule(`r${index}`))
  expect((await put(...many, dropRule('more'))).body.detail).toContain('at most 64')
  expect(
    (await put(...many.map((rule) => ({ ...rule, when: `text == '${'x'.repeat(1_500)}'` })))).body.detail,
  ).toContain('65536 bytes')
  expect(namesOf((await call('GET', path)).body)).toEqual(['kept'])
  await put(...many)
  expect((await call('PUT', `${path}/more`, dropRule('more'))).body.detail).toContain('at most 64')
})

test('reading needs read, testing publish and writing admin, within the tenant of the token', async () => {
  const statuses = (method: string, path: string, body?: object) =>
    Promise.all(
      ['read', 'publish', 'operate', 'admin', 'other'].map(async (name) => (await as(name)(method, path, body)).status),
    )
  expect(await statuses('GET', '/tenants/roles/rules')).toEqual([200, 200, 200, 200, 403])
  expect(await statuses('GET', '/rules')).toEqual([200, 200, 200, 200, 403])
  expect(await statuses('POST', '/tenants/roles/rule-tests', { message: { topic: 'a' } })).toEqual([
    403, 200, 200, 200, 403,
  ])
  expect(await statuses('PUT', '/tenants/roles/rules/a', dropRule('a'))).toEqual([403, 403, 403, 200, 403])
  expect((await as('other')('PUT', '/tenants/other/rules/a', dropRule('a'))).status).toBe(200)
  await until(async () => {
    const { entries } = (await call('GET', '/audit')).body
    for (const outcome of ['ok', 'refused'])
      expect(entries).toContainEqual(
        expect.objectContaining({ operation: expect.stringContaining('/rules/'), tenant: 'roles', outcome }),
      )
  })
})

test('a saved rule applies to the next message, and its counters last until it is changed', async () => {
  const path = '/tenants/default/rules'
  const client = await connect(broker.port)
  const publish = (payload: string) => client.publishAsync('n/1', payload, { qos: 1 })
  await publish('{}')
  const rule = { name: 'level', filter: 'n/+', set: { topic: 'to/{payload.id}' } }
  await call('PUT', path, { rules: [rule] })
  await publish('{"id":"a"}')
  await expect(publish('{"id":"s3cret/x"}')).rejects.toMatchObject({ code: 0x99 })
  await call('PUT', `${path}/first?before=level`, dropRule('first'))
  const { body } = await as('read')('GET', path)
  expect(ajv.validate(closed(RULES), body) || ajv.errors).toBe(true)
  expect(body.rules[1]).toMatchObject({
    counters: { matched: 2, changed: 1, refused: 1, errors: 1, outputs: 0 },
    lastError: { topic: 'n/1', field: 'set.topic', time: expect.any(Number) },
  })
  expect(JSON.stringify(body)).not.toContain('s3cret')
  expect((await as('publish')('GET', `${path}/level`)).body.lastError.message).toContain('s3cret')

  await call('PUT', `${path}/level`, { ...rule, filter: 'n/#' })
  expect((await call('GET', `${path}/level`)).body).toMatchObject({ counters: { matched: 0 }, lastError: null })
  await call('PUT', path, { rules: [] })
  await publish('not JSON')
  const metrics = await (
    await fetch(`${broker.api}/metrics`, { headers: { authorization: `Bearer ${tokenOf('read')}` } })
  ).text()
  expect(metrics).toMatch(/^flockmq_rule_matches_total 2$/m)
  expect(metrics).toMatch(/^flockmq_rule_results_total\{result="refused"\} 1$/m)
})

test('a test shows each step of the stored rules or a draft, and neither publishes nor counts', async () => {
  await call('PUT', '/tenants/try/rules', parse(EXAMPLE))
  const attempt = async (message: object, rules?: object[], tenant = 'try') =>
    (await call('POST', `/tenants/${tenant}/rule-tests`, { message, rules })).body
  const sample = { topic: 'old/a/b/data', payload: '{"temp":31.123456789012345678}', clientId: 'c1', retain: true }
  const result = await attempt(sample)
  expect(ajv.validate(closed(TEST_RESULT), result) || ajv.errors).toBe(true)
  expect(result).toMatchObject({
    outcome: 'passed',
    message: { topic: 'site/b/a/state', payload: sample.payload, userProperties: [{ name: 'sender', value: 'c1' }] },
    outputs: [{ rule: 'hot', topic: 'alerts/a' }, { rule: 'changes' }],
    steps: EXAMPLE_NAMES.map((rule) => ({ rule, result: 'applied' })),
  })
  expect((await attempt({ ...sample, previousPayload: sample.payload })).steps[4].result).toBe('unchanged')
  expect(await attempt({ ...sample, payload: '/w==', encoding: 'base64' })).toMatchObject({
    outcome: 'setAside',
    message: { topic: 'invalid/site/b/a/state', payload: '/w==', encoding: 'base64' },
  })
  expect((await attempt(sample, [dropRule('old')])).outcome).toBe('dropped')
  expect((await attempt(sample, [{ name: 'x' }])).mistake).toMatchObject({ rule: 'x', field: 'filter' })
  for (const topic of ['a/#', '', '$SYS/x']) expect((await attempt({ topic })).status).toBe(400)
  expect((await call('GET', '/tenants/try/rules/legacy')).body.counters.matched).toBe(0)
  expect((await call('GET', '/tenants/try/retained?filter=%23')).body).toMatchObject({ messages: [] })

  const keep = { name: 'keep', filter: 'a', publish: { topic: 'b', retain: true } }
  expect(await attempt({ topic: 'a' }, [keep], 'plain')).toMatchObject({
    outputs: [],
    steps: [{ error: { field: 'publish.retain' } }],
  })
  expect(await attempt({ topic: 'a' }, [{ name: 'keep', filter: 'a', set: { retain: true } }], 'plain')).toMatchObject({
    outcome: 'refused',
    reason: expect.stringContaining('retainEnabled'),
  })

  const copies = Array.from({ length: 64 }, (_, index) => ({ name: `r${index}`, filter: 'a', publish: { topic: 'b' } }))
  const large = await attempt({ topic: 'a', payload: 'x'.repeat(200_000) }, copies)
  expect(JSON.stringify(large)).toContain('"omitted":true')
  expect(JSON.stringify(large).length).toBeLessThan(2.2 * 2 ** 20)
})

test('a backup restores the rules in their order, for one tenant or all', async () => {
  const folder = mkdtempSync(join(tmpdir(), 'flockmq-rules-'))
  const target = await startBroker({ set: TOKENS })
  vi.stubEnv('FLOCKMQ_API_TOKEN', tokenOf('admin'))
  onTestFinished(async () => {
    vi.unstubAllEnvs()
    await target.stop()
    rmSync(folder, { recursive: true })
  })
  const flockmq = async ({ api }: TestBroker, ...args: string[]) => {
    const write = vi.spyOn(process.stdout, 'write').mockReturnValue(true)
    expect(await run([...args, '--api', api, '--quiet', '--json']).finally(() => write.mockRestore())).toBe(0)
  }
  for (const tenant of ['one', 'two']) await call('PUT', `/tenants/${tenant}/rules`, parse(EXAMPLE))
  const restored = () =>
    Promise.all(
      ['one', 'two'].map(async (tenant) =>
        namesOf((await apiOf(target.api, tokenOf('read'))('GET', `/tenants/${tenant}/rules`)).body),
      ),
    )
  await flockmq(broker, 'backup', join(folder, 'one'), '--tenant', 'one')
  await flockmq(target, 'restore', join(folder, 'one'))
  expect(await restored()).toEqual([EXAMPLE_NAMES, []])
  await flockmq(broker, 'backup', join(folder, 'all'))
  await flockmq(target, 'restore', join(folder, 'all'))
  expect(await restored()).toEqual([EXAMPLE_NAMES, EXAMPLE_NAMES])
})

test("whether a rule is broken follows the tenant's topic limits", async () => {
  const rule = { name: 'deep', filter: 'in', set: { topic: 'a/b/c/d' } }
  expect((await call('PUT', '/tenants/limited/rules/deep', rule)).status).toBe(200)
  const withLevels = async (topicLevelsMax: number) => {
    expect((await call('PUT', '/tenants/limited/settings', { settings: { topicLevelsMax } })).status).toBe(200)
    return (await call('GET', '/tenants/limited/rules')).body.rules[0].broken
  }
  const whenLowered = await withLevels(3)
  // A change of the list compiles it again, as a restart does.
  await call('PUT', '/tenants/limited/rules/other', dropRule('other'))
  expect(await withLevels(2)).toContain('topic limits')
  expect(await withLevels(4)).toBeNull()
  expect(whenLowered).toContain('topic limits')
})

test('warnings are returned on saving, shown in a test, and counted without the payload', async () => {
  const path = '/tenants/default/rules'
  const rule = { name: 'hot', filter: 'w/#', when: "payload.t > '37'", publish: { topic: '$delayed/5/{topic[1:]}' } }
  const saved = await call('PUT', path, { rules: [rule] })
  expect(saved.body.warnings).toEqual([
    expect.stringContaining('Rule "hot", publish.topic: a message rule cannot publish to'),
  ])
  const message = { topic: 'w/1', payload: '{"t":"100.5"}' }
  const { steps } = (await call('POST', '/tenants/default/rule-tests', { message })).body
  expect(steps).toMatchObject([{ result: 'skipped', warnings: [{ field: 'publish.topic' }, { field: 'when' }] }])
  await (await connect(broker.port)).publishAsync(message.topic, message.payload, { qos: 1 })
  const { body } = await as('read')('GET', path)
  expect(ajv.validate(closed(RULES), body) || ajv.errors).toBe(true)
  expect(body.rules[0]).toMatchObject({
    warnings: [{ field: 'publish.topic' }],
    counters: { skipped: 1, warnings: 1, errors: 0 },
    lastWarning: { topic: 'w/1', field: 'when', message: expect.not.stringContaining('100.5') },
  })
})
