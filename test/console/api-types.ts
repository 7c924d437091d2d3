/** Converts the OpenAPI document to the source of src/console/api/operations.ts. */
import { API_ROLES } from '../../src/api/routes.ts'
import { type Described, eventsOf, type JsonSchema } from '../api/response-schemas.ts'

export function sourceOf(operations: ReadonlyMap<string, Described>): string {
  const types = Array.from(operations, ([name, operation]) => {
    return `'${name}': {\ninput: ${inputOf(operation)}\nresult: ${resultOf(operation)}\n}`
  })
  const access = Array.from(operations, ([name, operation]) => {
    const isOfTenant = /^\w+ \/(tenants\/\{tenant\}|whoami$)/.test(name) && !operation['x-over-tenant']
    return `'${name}': ['${operation['x-role']}', '${isOfTenant ? 'tenant' : 'cluster'}'],`
  })
  return `// Generated from the route schemas: npx vitest run test/console/api-types.test.ts -u

export interface Operations {\n${types.join('\n')}\n}

/** Each role includes the ones before it. */
export const ROLES = ${JSON.stringify(API_ROLES)} as const

/** The role that each operation needs, and whether a token that is restricted to a tenant may call it. */
export const ACCESS = {\n${access.join('\n')}\n} as const\n`
}

function inputOf({ parameters, requestBody }: Described): string {
  const inPath = parameters.filter((parameter) => parameter.in === 'path')
  const inQuery = parameters.filter((parameter) => parameter.in === 'query')
  const fields = []
  if (inPath.length > 0) fields.push(`params: { ${inPath.map(({ name }) => `${name}: string`).join('; ')} }`)
  if (inQuery.length > 0) {
    const query = inQuery.map(({ name, required, schema }) => fieldOf(name, typeOf(schema, true), !!required, true))
    fields.push(`query${inQuery.some(({ required }) => required) ? '' : '?'}: { ${query.join('; ')} }`)
  }
  if (requestBody !== undefined) {
    const schema = requestBody.content['application/json']?.schema
    fields.push(schema === undefined ? 'body: Blob' : fieldOf('body', typeOf(schema, true), !!requestBody.required))
  }
  return fields.length === 0 ? 'Record<string, never>' : `{ ${fields.join('; ')} }`
}

function resultOf({ responses }: Described): string {
  const { 'application/json': json, 'text/event-stream': stream } = responses[200].content
  if (stream !== undefined) return typeOf(eventsOf(stream.schema), false)
  return json === undefined ? 'Blob' : typeOf(json.schema, false)
}

/** An optional field of a request may be undefined, because the client leaves such fields out. */
function fieldOf(name: string, type: string, isRequired: boolean, isInput = false): string {
  return `${JSON.stringify(name)}${isRequired ? '' : '?'}: ${type}${isInput && !isRequired ? ' | undefined' : ''}`
}

function typeOf(schema: JsonSchema, isInput: boolean): string {
  const { type, properties, required = [], additionalProperties: others } = schema
  const union = (members: string[]) => [...new Set(members)].join(' | ')
  if ('const' in schema) return JSON.stringify(schema.const)
  if (schema.enum !== undefined) return union(schema.enum.map((value) => JSON.stringify(value)))
  const choices = schema.anyOf ?? schema.oneOf
  if (choices !== undefined && properties === undefined) return union(choices.map((each) => typeOf(each, isInput)))
  if (Array.isArray(type)) return union(type.map((each) => typeOf({ ...schema, type: each }, isInput)))
  if (type === 'integer') return 'number'
  if (type === 'array') return `(${typeOf(schema.items ?? {}, isInput)})[]`
  if (type !== 'object') return type ?? 'unknown'
  const fields = Object.entries(properties ?? {}).map(([name, field]) => {
    return fieldOf(name, typeOf(field, isInput), required.includes(name), isInput)
  })
  if (fields.length === 0) return `Record<string, ${typeof others === 'object' ? typeOf(others, isInput) : 'unknown'}>`
  return `{ ${[...fields, ...(others ? ['[other: string]: unknown'] : [])].join('; ')} }`
}
