/** The current build has everything that the previous release offered to operators, scripts and plugins. */
import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { builtMain, builtTypes } from '../support/build.ts'
import { killNodes } from '../support/node-process.ts'
import { acceptedValues, connectorKeys, schemaKeys } from './config-keys.ts'
import { type Facts, fieldsOf, missingFacts, ofKind, readRecordedFacts } from './facts.ts'
import { Installation } from './installation.ts'
import { compilePlugin } from './plugin-types.ts'
import { Probe } from './probe.ts'
import { RELEASES } from './release.ts'

/**
 * What the manual of the previous release showed as having no effect, and the optional fields that named a setting's
 * baseline gate. CHANGELOG.md announces each removal.
 */
const REMOVED = /tlsProcessesMax|^flockmq_tls_process|^\$\.settings\[\]\.(gate|choiceGates\.refuse):/

const recorded: Facts = new Map(
  [...readRecordedFacts(RELEASES.at(-1)!)]
    .filter(([subject]) => !REMOVED.test(subject))
    .map(([subject, facts]) => [subject, facts.filter((fact) => !REMOVED.test(fact))]),
)
const current = new Installation('.')
const scratch = mkdtempSync(join(tmpdir(), 'flockmq-compat-'))

beforeAll(() => builtMain())
afterAll(async () => {
  await killNodes()
  rmSync(scratch, { recursive: true, force: true })
})

describe('a node that is used as the previous release was', () => {
  let facts: Facts
  beforeAll(async () => {
    facts = await new Probe(current, scratch, recorded).run(RELEASES.at(-1)!, recorded.get('events types')!)
  }, 600_000)

  test.each([
    ['npm scripts, binaries and exports', 'package'],
    ['commands and flags', 'command'],
    ['exit codes', 'exit-code'],
    ['environment variables of the command', 'variable'],
    ['JSON output of commands', 'json'],
    ['routes with their roles, parameters and declared fields', 'route'],
    ['statuses and fields of HTTP responses', 'response'],
    ['metrics with their types and labels', 'metrics'],
    ['events with their fields', 'event'],
  ])('has the %s', (_, kind) => {
    expect(ofKind(recorded, kind).size).toBeGreaterThan(0)
    expect(missingFacts(ofKind(recorded, kind), ofKind(facts, kind))).toEqual([])
  })
})

test('every configuration key is in the schema, and its environment variable accepts the recorded values', async () => {
  const config = ofKind(recorded, 'config')
  expect(config.size).toBeGreaterThan(150)
  const keys = await schemaKeys(current)
  expect([...config.keys()].filter((key) => !keys.has(key))).toEqual([])
  expect(missingFacts(config, await acceptedValues(current, config))).toEqual([])
})

test('every type of connector has its configuration keys', async () => {
  const released = ofKind(recorded, 'connector-config')
  expect(released.size).toBe(4)
  expect(missingFacts(released, ofKind(connectorKeys(await schemaKeys(current))!, 'connector-config'))).toEqual([])
})

test('the build names the metrics that appear only in a cluster or with an optional feature', () => {
  const files = readdirSync('build', { recursive: true, encoding: 'utf8' })
  const shipped = files.filter((file) => file.endsWith('.js') && !file.startsWith('dev/'))
  const names = new Set(
    shipped.flatMap((file) => readFileSync(join('build', file), 'utf8').match(/flockmq_\w+/g) ?? []),
  )
  expect(recorded.get('conditional-metrics documented')!.filter((name) => !names.has(name))).toEqual([])
})

test('a plugin and a program written against the released types compile', async () => {
  await builtTypes()
  expect(compilePlugin(current, recorded, join(scratch, 'plugin'))).toBe('')
})

test('a removed or retyped field is reported, and an added one is not', () => {
  const facts = (value: object): Facts => new Map([['json', fieldsOf(value)]])
  const released = facts({ list: [{ id: 1, name: 'a' }] })
  expect(missingFacts(released, facts({ list: [{ id: 2, name: 'b', more: true }] }))).toEqual([])
  expect(missingFacts(released, facts({ list: [{ id: '2' }] }))).toEqual([
    'json: $.list[].id:number',
    'json: $.list[].name',
    'json: $.list[].name:string',
  ])
})
