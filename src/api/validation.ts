import type { Ajv2020, ErrorObject, ValidateFunction } from 'ajv/dist/2020.js'
import { validateTenant } from '../auth/identity.ts'
import { BrokerError } from '../base/errors.ts'
import type { ApiRequest, ApiRoute, Schema } from './routes.ts'

const SHARED = {
  verbose: true,
  strictTypes: false,
  strictRequired: false,
  validateFormats: false,
  // Compiling the meta-schema would stall the node on its first request. A test checks the schemas.
  validateSchema: false,
} as const

interface Compilers {
  ofJson: Ajv2020
  /** Validates query parameters. They are all strings, so it coerces types: `limit=5` counts as a number. */
  ofText: Ajv2020
}

let compilers: Compilers | null = null

/**
 * Imports Ajv lazily, to keep it out of the start-up time. The import can fail if an upgrade has replaced the installed
 * files. The next request then tries again.
 */
export async function loadCompilers(): Promise<Compilers> {
  const { Ajv2020 } = await import('ajv/dist/2020.js')
  compilers ??= { ofJson: new Ajv2020(SHARED), ofText: new Ajv2020({ ...SHARED, coerceTypes: true }) }
  return compilers
}

/** Validates requests against the schemas of their route. */
export class Validation {
  readonly #route: ApiRoute
  // The route's validators are compiled on its first request, because each takes milliseconds and there are many
  // routes.
  #query: ValidateFunction | null = null
  #body: ValidateFunction | null = null

  constructor(route: ApiRoute) {
    this.#route = route
  }

  /**
   * Returns the request with its query converted to the declared types. Rejects with INVALID_ARGUMENT and a message that
   * says what is wrong and what is allowed.
   */
  async check<Request extends Pick<ApiRequest, 'params' | 'query' | 'body'>>(request: Request): Promise<Request> {
    checkNames(request.params)
    const { ofJson, ofText } = compilers ?? (await loadCompilers())
    const query = { ...(request.query as object) }
    this.#query ??= ofText.compile(querySchema(this.#route))
    if (!this.#query(query)) throw validationError('query', this.#query.errors![0]!)
    const { body: schema } = this.#route
    if (schema === 'bytes') return { ...request, query, body: request.body ?? Buffer.alloc(0) }
    if (schema === undefined) {
      if (request.body === null) return { ...request, query }
      throw new BrokerError('INVALID_ARGUMENT', 'This route does not accept a request body')
    }
    const body = request.body ?? {}
    this.#body ??= ofJson.compile(closed(schema))
    if (!this.#body(body)) throw validationError('body', this.#body.errors![0]!)
    return { ...request, query, body }
  }
}

/** The maximum length of an MQTT client id or topic, in bytes. */
const NAME_BYTES_MAX = 65_535

/**
 * Validates path parameters. They become parts of storage keys, where U+0000 is a separator and could address another
 * key.
 */
function checkNames(params: ApiRequest['params']): void {
  const { tenant } = params
  if (tenant !== undefined) validateTenant(tenant)
  for (const [name, value] of Object.entries(params)) {
    if (!value.includes('\0') && Buffer.byteLength(value) <= NAME_BYTES_MAX) continue
    throw new BrokerError(
      'INVALID_ARGUMENT',
      `The path parameter "${name}" must be at most 65,535 bytes and must not contain U+0000`,
    )
  }
}

/** Returns one object schema for all query parameters of a route. */
function querySchema({ query = {} }: ApiRoute): Schema {
  return closed({ type: 'object', properties: query })
}

/** Returns the schema with `additionalProperties: false` as the default at every depth. */
export function closed(schema: Schema): Schema {
  const { properties, items, additionalProperties } = schema as {
    properties?: Record<string, Schema>
    items?: Schema
  } & Schema
  const result: Record<string, unknown> = { ...schema }
  if (items !== undefined) result.items = closed(items)
  if (properties === undefined) return result
  result.properties = Object.fromEntries(Object.entries(properties).map(([name, field]) => [name, closed(field)]))
  result.additionalProperties = additionalProperties ?? false
  return result
}

function validationError(part: 'query' | 'body', error: ErrorObject): BrokerError {
  return new BrokerError('INVALID_ARGUMENT', explain(part, error))
}

/** Describes why an API request failed validation. The text never quotes the rejected value, which may be a secret. */
function explain(
  part: 'query' | 'body',
  { keyword, instancePath, params, parentSchema, message }: ErrorObject,
): string {
  const path = instancePath.slice(1).replaceAll('/', '.')
  const place = path === '' ? `The ${part}` : `"${path}" in the ${part}`
  switch (keyword) {
    case 'additionalProperties': {
      const known = Object.keys((parentSchema as { properties: object } | undefined)?.properties ?? {})
      const allowed = known.length === 0 ? 'none are allowed' : `allowed fields are ${known.join(', ')}`
      return `${place} has an unknown field "${params.additionalProperty}": ${allowed}`
    }
    case 'required':
      return `${place} must have "${params.missingProperty}"`
    case 'enum':
      return `${place} must be one of ${params.allowedValues.join(', ')}`
    default:
      return `${place} ${message}`
  }
}

export function invalidParameter(name: string, wanted: string): BrokerError {
  return new BrokerError('INVALID_ARGUMENT', `Invalid request: "${name}" must be ${wanted}`)
}
