/** Reads the response schemas of a node's OpenAPI document, and checks real responses against them. */
import { Ajv2020 } from 'ajv/dist/2020.js'
import { closed } from '../../../src/api/validation.ts'

export interface JsonSchema {
  type?: string | string[]
  enum?: unknown[]
  const?: unknown
  anyOf?: JsonSchema[]
  oneOf?: JsonSchema[]
  items?: JsonSchema
  properties?: Record<string, JsonSchema>
  required?: string[]
  additionalProperties?: JsonSchema | boolean
  'x-events'?: JsonSchema
}

export interface Described {
  parameters: { name: string; in: 'path' | 'query'; required?: boolean; schema: JsonSchema }[]
  requestBody?: { required?: boolean; content: Record<string, { schema?: JsonSchema }> }
  responses: { 200: { content: Record<string, { schema: JsonSchema }> } }
  'x-role': string
  'x-over-tenant'?: true
}

/** Returns the operations under /api/v1 by name, such as `GET /members`, in alphabetical order of their paths. */
export async function fetchOperations(api: string): Promise<Map<string, Described>> {
  const document = await (await fetch(`${api}/api/docs/openapi.json`)).json()
  const { paths } = document as { paths: Record<string, Record<string, Described>> }
  const operations = new Map<string, Described>()
  for (const path of Object.keys(paths).sort()) {
    if (!path.startsWith('/api/v1/')) continue
    for (const [method, operation] of Object.entries(paths[path]!)) {
      operations.set(`${method.toUpperCase()} ${path.slice('/api/v1'.length)}`, operation)
    }
  }
  return operations
}

/** Returns the events of a stream as one object schema, with a property for each event name. */
export function eventsOf(stream: JsonSchema): JsonSchema {
  const events = stream['x-events'] ?? {}
  const properties = events.properties ?? (events as Record<string, JsonSchema>)
  return { type: 'object', properties, required: Object.keys(properties) }
}

export class ResponseSchemas {
  readonly #ajv = new Ajv2020({ allErrors: true, strictTypes: false, strictRequired: false, validateFormats: false })
  readonly #routes: { name: string; pattern: RegExp; schema: object | null }[]

  constructor(operations: ReadonlyMap<string, Described>) {
    const routes = Array.from(operations, ([name, { responses }]) => {
      const schema = responses[200].content['application/json']?.schema
      const pattern = new RegExp(`^${name.replace(' ', ' /api/v1').replaceAll(/\{\w+\}/g, '[^/]*')}$`)
      return { name, pattern, schema: schema === undefined ? null : closed({ ...schema }) }
    })
    // As in the router, a literal segment takes precedence over a parameter.
    this.#routes = routes.sort((a, b) => a.name.split('{').length - b.name.split('{').length)
  }

  /** Describes how a successful JSON response differs from its schema. A field that the schema lacks is a difference. */
  mismatchesOf(method: string, url: string, text: string): string[] {
    const { pathname } = new URL(url, 'http://localhost')
    const route = this.#routes.find(({ pattern }) => pattern.test(`${method} ${pathname}`))
    if (route === undefined || route.schema === null || this.#ajv.validate(route.schema, JSON.parse(text))) return []
    return this.#ajv.errors!.map(
      (error) => `${route.name}: ${error.instancePath} ${error.message} ${JSON.stringify(error.params)}`,
    )
  }
}
