/** The `rules` list of the configuration file, without a node. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, expect, test } from 'vitest'
import { parse } from 'yaml'
import { inspectConfig, printConfig } from '../../../../src/config/index.ts'
import { EXAMPLE } from './helpers.ts'

const folder = mkdtempSync(join(tmpdir(), 'flockmq-rules-'))
afterAll(() => rmSync(folder, { recursive: true }))

function inspect(text: string, environment: Record<string, string> = {}, settings: string[] = []) {
  const file = join(folder, 'f.yml')
  writeFileSync(file, text)
  const loaded = inspectConfig({
    file,
    settings,
    environment,
    machine: { hostName: 'h', memoryBytes: 2 ** 32, cores: 1 },
  })
  return { ...loaded, problems: loaded.problems.map((problem) => problem.replace(`${folder}/`, '')) }
}

test('the example loads, and `config print` shows it as written', () => {
  const loaded = inspect(EXAMPLE)
  expect(loaded.problems).toEqual([])
  expect(parse(printConfig(loaded, 'yaml')).rules).toEqual(parse(EXAMPLE).rules)
  expect(JSON.parse(printConfig(loaded, 'json')).config.rules).toEqual(parse(EXAMPLE).rules)
})

test('every rule with a mistake is reported with its line and position', () => {
  const text = EXAMPLE.replace('payload.temp > 30', 'paylod.temp > 30').replace('orEvery', 'orEvry')
  expect(inspect(text).problems).toEqual([
    expect.stringMatching(/^rules\.3\.when \(f\.yml:14\): Rule "hot", when, position 1: /),
    expect.stringMatching(/^rules\.4\.orEvry \(f\.yml:19\): .*unknown key/),
  ])
})

test.each([
  ['rules:\n  - { name: a, drop: true }', /^rules\.0\.filter \(f\.yml:2\)/],
  ['rules:\n  a: { filter: a }', /^rules \(f\.yml:2\): must be a list/],
  ['rules:\n  - { name: a, filter: a, set: { topic: $SYS/x } }', /^rules\.0\.set\.topic \(f\.yml:2\): .*reserved/],
  ['rules:\n  - text', /^rules\.0 \(f\.yml:2\): .*must be a mapping/],
  ['rules:\n  - { name: a, filter: a, drop: true, tenant: a/b }', /^rules\.0\.tenant \(f\.yml:2\)/],
  ['rules:\n  - &a { name: a, filter: a, drop: true }\n  - *a', /^rules\.1\.name .*another rule has this name/],
  [`rules:\n  - { name: a, drop: true, filter: "\${UNSET}" }`, /^rules\.0\.filter \(f\.yml:2\): .*UNSET is not set/],
  [`rules:\n  - { name: a, drop: true, filter: "\${file:${join(folder, 'f.yml')}}" }`, /cannot read a secret file/],
])('%j is refused', (text, problem) => {
  expect(inspect(text).problems).toEqual([expect.stringMatching(problem)])
})

test('tenants may use the same name, and references are expanded', () => {
  const text = `rules:
  - { name: a, filter: a, drop: true }
  - name: a
    tenant: \${TENANT}
    filter: a
    enabled: \${ON:-false}
    when: |
      payload.temp > \${LIMIT}
    drop: true`
  const { problems, config } = inspect(text, { TENANT: 'acme', LIMIT: '30' })
  expect(problems).toEqual([])
  expect(config.rules[1]).toMatchObject({ tenant: 'acme', when: 'payload.temp > 30\n' })
})

test('--set and the environment cannot set a part of a rule', () => {
  const refusal = [expect.stringContaining('can be set only in the configuration file')]
  expect(inspect(EXAMPLE, {}, ['rules.0.filter=a']).problems).toEqual(refusal)
  expect(inspect(EXAMPLE, { FLOCKMQ_RULES_0_FILTER: 'a' }).problems).toEqual(refusal)
})

test.each(['RULES', 'RULES_FILE', 'RULES_DB_NAME', 'RULES_0_ENABLED'])(
  'a file may still refer to FLOCKMQ_%s',
  (name) => {
    const { problems, config } = inspect(`node: { data: "/data/\${FLOCKMQ_${name}}" }`, { [`FLOCKMQ_${name}`]: 'x' })
    expect([problems, config.node.data]).toEqual([[], '/data/x'])
  },
)
