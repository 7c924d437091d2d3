/**
 * An interface as a list of facts, grouped by subject: the subject `flags pub` has the fact `--retain`. A build is
 * compatible if it has every recorded fact. It may have more.
 */
import { readFileSync, writeFileSync } from 'node:fs'
import { fixtureOf, type Release } from './release.ts'

export type Facts = Map<string, string[]>

const FILE = 'interface.txt'
const SEPARATOR = ' => '

export function readRecordedFacts(release: Release): Facts {
  const lines = readFileSync(fixtureOf(release, FILE), 'utf8').trimEnd().split('\n')
  return new Map(lines.map((line) => line.split(SEPARATOR)).map(([subject, facts]) => [subject!, facts!.split(' ')]))
}

export function writeRecordedFacts(release: Release, all: Facts): void {
  const lines = [...all].map(([subject, facts]) => {
    // Among fields, `a.b:string` implies `a` and `a.b`.
    const isFields = /^(json|response|route|event|connector-config) /.test(subject)
    const implied = (fact: string) =>
      isFields && facts.some((other) => [':', '.', '[]'].some((next) => other.startsWith(fact + next)))
    return `${subject}${SEPARATOR}${[...new Set(facts)].filter((fact) => !implied(fact)).join(' ')}\n`
  })
  writeFileSync(fixtureOf(release, FILE), lines.join(''))
}

/** The subjects that begin with `kind`, without that word. */
export function ofKind(all: Facts, kind: string): Facts {
  const matching = [...all].filter(([subject]) => subject.startsWith(`${kind} `))
  return new Map(matching.map(([subject, facts]) => [subject.slice(kind.length + 1), facts]))
}

export function missingFacts(recorded: Facts, current: Facts): string[] {
  return [...recorded].flatMap(([subject, facts]) =>
    facts.filter((fact) => !current.get(subject)?.includes(fact)).map((fact) => `${subject}: ${fact}`),
  )
}

/** The path and the type of every field in a JSON value, such as `sessions[].client:string`. Null has no type. */
export function fieldsOf(value: unknown, path = '$'): string[] {
  if (value === null) return [path]
  if (typeof value !== 'object') return [path, `${path}:${typeof value}`]
  if (Array.isArray(value)) return [path, ...value.flatMap((item) => fieldsOf(item, `${path}[]`))]
  return [path, ...Object.entries(value).flatMap(([name, field]) => fieldsOf(field, `${path}.${name}`))]
}

export interface Schema {
  type?: string | string[]
  const?: unknown
  enum?: unknown[]
  default?: unknown
  minimum?: number
  maximum?: number
  required?: string[]
  properties?: Record<string, Schema>
  additionalProperties?: Schema | boolean
  items?: Schema
  allOf?: Schema[]
  anyOf?: Schema[]
  oneOf?: Schema[]
}

/** The same for a JSON Schema, with the values of enumerations. In an input, a field that is optional must stay so. */
export function declaredFields(schema: Schema, path: string, isInput: boolean): string[] {
  const { type = [], properties = {}, required = [], items, anyOf = [], oneOf = [] } = schema
  return [
    path,
    ...[type].flat().map((each) => `${path}:${each}`),
    ...(schema.enum ?? []).map((value) => `${path}=${encodeURIComponent(String(value))}`),
    ...[...anyOf, ...oneOf].flatMap((each) => declaredFields(each, path, isInput)),
    ...(items === undefined ? [] : declaredFields(items, `${path}[]`, isInput)),
    ...Object.entries(properties).flatMap(([name, field]) => [
      ...declaredFields(field, `${path}.${name}`, isInput),
      ...(isInput && !required.includes(name) ? [`${path}.${name}:optional`] : []),
    ]),
  ]
}
