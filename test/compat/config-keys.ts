/** Configuration keys, and the environment variables that set them. */
import type { Facts, Schema } from './facts.ts'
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
]
/** A variable that no build knows. Its error proves that `config check` names the variables that it rejects. */
const UNKNOWN = 'FLOCKMQ_NO_SUCH_KEY'

/** Every key in the JSON Schema of the configuration file. */
export async function schemaKeys(flockmq: Installation): Promise<Map<string, Schema>> {
  const walk = (schema: Schema, path: string[]): [string, Schema][] => {
    const { properties, additionalProperties } = schema
    if (properties) return Object.entries(properties).flatMap(([name, each]) => walk(each, [...path, name]))
    if (typeof additionalProperties === 'object') return walk(additionalProperties, [...path, NAME])
    return [[path.join('.'), schema]]
  }
  return new Map(walk(JSON.parse(await flockmq.output(['config', 'schema'])), []))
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
  for (const [key, schema] of await schemaKeys(release)) {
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
  for (let round = 0; ; round++) {
    const tried = [...values]
      .filter(([, each]) => round < each.length)
      .map(([key, each]) => [key, each[round]!] as const)
    if (tried.length === 0) return accepted
    const env = Object.fromEntries([[UNKNOWN, '1'], ...tried.map(([key, value]) => [variableOf(key), value])])
    const { stderr } = await flockmq.run(['config', 'check'], { env })
    const rejected = new Set(stderr.match(/FLOCKMQ_\w+/g))
    if (!rejected.has(UNKNOWN)) throw new Error(`config check did not name ${UNKNOWN}: ${stderr}`)
    for (const [key, value] of tried) if (!rejected.has(variableOf(key))) accepted.get(key)!.push(value)
  }
}
