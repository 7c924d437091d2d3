import * as fc from 'fast-check'

type Schema = Readonly<Record<string, unknown>>

interface Parameter {
  name: string
  in: 'path' | 'query'
  schema: Schema
}

export interface Operation {
  method: string
  /** In OpenAPI syntax: `/api/v1/tenants/{tenant}/settings`. */
  path: string
  parameters: readonly Parameter[]
  /** The JSON body's schema, `bytes` for a raw body, or null for none. */
  body: Schema | 'bytes' | null
  streams: boolean
}

interface Description {
  parameters?: readonly Parameter[]
  requestBody?: { content: Record<string, { schema?: Schema }> }
  responses: Record<string, { content?: object }>
}

/** Lists all operations in an OpenAPI document. */
export function operationsOf(document: object): Operation[] {
  const { paths } = document as { paths: Record<string, Record<string, Description>> }
  return Object.entries(paths).flatMap(([path, methods]) =>
    Object.entries(methods).map(([method, { parameters = [], requestBody, responses }]) => ({
      method: method.toUpperCase(),
      path,
      parameters,
      body: requestBody === undefined ? null : (requestBody.content['application/json']?.schema ?? 'bytes'),
      streams: 'text/event-stream' in (responses['200']?.content ?? {}),
    })),
  )
}

/** Values that exist on the node under test, by parameter or field name. */
export type Known = Readonly<Record<string, readonly unknown[]>>

export interface Sent {
  path: string
  /** Null for no body. */
  body: string | null
}

/** Generates requests for one operation, most of them valid. */
export function requestsOf({ path, parameters, body }: Operation, known: Known): fc.Arbitrary<Sent> {
  const names = (name: string) => {
    const word = known[name] === undefined ? text : fc.constantFrom(...known[name]).map(String)
    return fc.oneof({ weight: 9, arbitrary: word }, { weight: 1, arbitrary: text })
  }
  const inPath = parameters.filter((parameter) => parameter.in === 'path')
  const inQuery = parameters.filter((parameter) => parameter.in === 'query')
  const segments = fc.record(Object.fromEntries(inPath.map(({ name }) => [name, names(name)])))
  const query = someOf(
    Object.fromEntries(inQuery.map(({ name, schema }) => [name, known[name] ? names(name) : arbitraryOf(schema)])),
  )
  return fc.record({ segments, query, body: bodyOf(body, known) }).map(({ segments, query, body }) => {
    const search = new URLSearchParams(
      Object.entries(query).map(([name, value]): [string, string] => [name, String(value)]),
    )
    const filled = path.replaceAll(/\{(\w+)\}/g, (_, name: string) => {
      const value = segments[name] ?? ''
      if (value !== '.' && value !== '..') return encodeURIComponent(value)
      // `fetch` would remove a dot segment and call another route, so the name goes in the query, as the API documents.
      search.set(name, value)
      return '-'
    })
    return { path: search.size === 0 ? filled : `${filled}?${search}`, body }
  })
}

function bodyOf(body: Operation['body'], known: Known): fc.Arbitrary<string | null> {
  if (body === null) return fc.constant(null)
  if (body === 'bytes') return text
  return mostly(arbitraryOf(body, known)).map((value) => JSON.stringify(value))
}

const text = fc.oneof(
  fc.constantFrom('', 'a', 'a/b', '#', '+/+', '$SYS/x', '..', '__proto__', '\0', '-1', 'null'),
  fc.string({ unit: 'binary', maxLength: 12 }),
)

/** Generates a value of the documented type five times out of six. */
const mostly = (value: fc.Arbitrary<unknown>) =>
  fc.oneof({ weight: 5, arbitrary: value }, { weight: 1, arbitrary: fc.jsonValue({ maxDepth: 2 }) })

function arbitraryOf(schema: Schema, known: Known = {}): fc.Arbitrary<unknown> {
  const {
    enum: choices,
    const: only,
    anyOf,
    type,
    items,
    properties,
    required,
  } = schema as {
    enum?: unknown[]
    const?: unknown
    anyOf?: Schema[]
    type?: string | string[]
    items?: Schema
    properties?: Record<string, Schema>
    required?: string[]
  }
  if (choices !== undefined) return fc.constantFrom(...choices)
  if (only !== undefined) return fc.constant(only)
  if (anyOf !== undefined) return fc.oneof(...anyOf.map((each) => arbitraryOf(each, known)))
  if (Array.isArray(type)) return fc.oneof(...type.map((each) => arbitraryOf({ ...schema, type: each }, known)))
  switch (type) {
    case 'integer':
    case 'number': {
      const { minimum = -3, maximum = 0xffff_ffff } = schema as { minimum?: number; maximum?: number }
      return fc.oneof(
        fc.constantFrom(minimum, minimum + 1, maximum),
        fc.integer({ min: Math.ceil(minimum), max: maximum }),
      )
    }
    case 'boolean':
      return fc.boolean()
    case 'null':
      return fc.constant(null)
    case 'array':
      return fc.array(arbitraryOf(items ?? {}, known), { maxLength: 4 })
    case 'object': {
      const fields = Object.entries(properties ?? {}).map(([name, field]): [string, fc.Arbitrary<unknown>] => {
        return [name, known[name] === undefined ? arbitraryOf(field, known) : fc.constantFrom(...known[name])]
      })
      if (fields.length === 0) return fc.dictionary(text, fc.jsonValue({ maxDepth: 1 }), { maxKeys: 3 })
      return someOf(Object.fromEntries(fields), required)
    }
    default:
      return text
  }
}

/**
 * Generates the required fields and a few optional ones. With many fields, one would nearly always be invalid and mask
 * the rest.
 */
function someOf(fields: Record<string, fc.Arbitrary<unknown>>, required: readonly string[] = []) {
  const others = Object.keys(fields).filter((name) => !required.includes(name))
  return fc.subarray(others, { maxLength: Math.min(2, others.length) }).chain((chosen) => {
    return fc.record(Object.fromEntries([...required, ...chosen].map((name) => [name, fields[name]!])))
  })
}
