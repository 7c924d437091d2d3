/** Configuration keys, and the environment variables that set them. */
import { declaredFields, type Facts, type Schema } from './facts.ts'
import type { Installation } from './installation.ts'

/** Stands for a name that the user chooses, as in `tenants.NAME.maximumQos`. */
const NAME = 'sample'
/** Values to try for a key that has neither a default nor an enumeration. */
const SAMPLES = [
  'a-sample-text-of-more-than-32-characters',
  '127.0.0.1:1',
  'http://127.0.0.1:1/',
  'Name:value',
  '/sample',
  'sha256:4096',
  'jobs:topic',
  'topic',
]
/** The value for a key such as `api.tokenFile`, which names a file with the value of `api.token`. */
const SECRET_FILE = 'test/compat/sample-secret.txt'
/** A connector's keys depend on its type, so they are compared in the schema and not tried together. */
const CONNECTOR = `connectors.${NAME}`
/** Rules are a list of objects, which no sample value fits. The routes for rules declare the same fields. */
const RULES = 'rules'
/** One variable sets this whole mapping, so its entries are not keys. */
const TENANT_CAS = 'tenantCas'
/** A variable that no build knows. Its error proves that `config check` names the variables that it rejects. */
const UNKNOWN = 'FLOCKMQ_NO_SUCH_KEY'

/** Every key in the JSON Schema of the configuration file. */
export async function schemaKeys(flockmq: Installation): Promise<Map<string, Schema>> {
  const walk = (schema: Schema, path: string[]): [string, Schema][] => {
    const { properties, additionalProperties } = schema
    if (properties) return Object.entries(properties).flatMap(([name, each]) => walk(each, [...path, name]))
    if (typeof additionalProperties === 'object' && path.at(-1) !== TENANT_CAS)
      return walk(additionalProperties, [...path, NAME])
    return [[path.join('.'), schema]]
  }
  return new Map(walk(JSON.parse(await flockmq.output(['config', 'schema'])), []))
}

/** The keys of every type of connector, with their types and enumerations. Null if the build has no connectors. */
export function connectorKeys(keys: Map<string, Schema>): Facts | null {
  const schema = keys.get(CONNECTOR)
  if (schema === undefined) return null
  return new Map(
    schema.anyOf!.map(({ allOf }) => {
      const [selector, variant] = allOf!
      const type = selector!.properties!.type!.anyOf![0]!.const
      return [`connector-config ${type}`, declaredFields(variant!, '$', true)]
    }),
  )
}

/** For each key, the values that the release accepts among its default, its bounds, its enumeration and the samples. */
export async function recordConfigValues(release: Installation): Promise<Facts> {
  const valuesOf = (schema: Schema): unknown[] => [
    ...[
      schema.default,
      schema.minimum,
      schema.maximum,
      schema.enum,
      schema.type?.includes('boolean') ? [true, false] : [],
    ],
    ...[...(schema.anyOf ?? []), ...(schema.items ? [schema.items] : [])].flatMap(valuesOf),
  ]
  const candidates: Facts = new Map()
  const keys = await schemaKeys(release)
  for (const [key, schema] of keys) {
    if (key === CONNECTOR || key === RULES) continue
    if (key.endsWith('File') && keys.has(key.slice(0, -'File'.length))) {
      candidates.set(key, [SECRET_FILE])
      continue
    }
    const values = valuesOf(schema)
      .flat()
      .filter((value) => value !== null && value !== undefined)
    candidates.set(key, values.length > 0 ? [...new Set(values.map(String))] : SAMPLES)
  }
  const accepted = await acceptedValues(release, candidates)
  for (const [key, values] of accepted) {
    if (values.length === 0) throw new Error(`No sample value fits ${key}`)
    if (candidates.get(key) === SAMPLES) values.length = 1
  }
  return accepted
}

/** The values that the build accepts from the environment. One run of `config check` tries one value for every key. */
export async function acceptedValues(flockmq: Installation, values: Facts): Promise<Facts> {
  const variableOf = (key: string) => `FLOCKMQ_${key.replaceAll('.', '_').toUpperCase()}`
  const accepted: Facts = new Map([...values.keys()].map((key) => [key, []]))
  // A secret and its file exclude each other, so the files have a run of their own.
  const files: [string, string][] = []
  const rounds: [string, string][][] = []
  for (const [key, each] of values) {
    for (const [round, value] of each.entries())
      (value === SECRET_FILE ? files : (rounds[round] ??= [])).push([key, value])
  }
  for (const tried of [...rounds, files]) {
    const env = Object.fromEntries([[UNKNOWN, '1'], ...tried.map(([key, value]) => [variableOf(key), value])])
    const { stderr } = await flockmq.run(['config', 'check'], { env })
    const rejected = new Set(stderr.match(/FLOCKMQ_\w+/g))
    if (!rejected.has(UNKNOWN)) throw new Error(`config check did not name ${UNKNOWN}: ${stderr}`)
    for (const [key, value] of tried) if (!rejected.has(variableOf(key))) accepted.get(key)!.push(value)
  }
  return accepted
}
