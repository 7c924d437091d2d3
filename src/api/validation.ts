import type { Ajv2020, ErrorObject, ValidateFunction } from 'ajv/dist/2020.js'
import { isTenantName } from '../auth/identity.ts'
import { BrokerError } from '../base/errors.ts'
import type { ApiRequest, ApiRoute, Schema } from './routes.ts'

const SHARED = { verbose: true, strictTypes: false, strictRequired: false, validateFormats: false } as const

interface Compilers {
  ofJson: Ajv2020
  /** Of the query all is text: `limit=5` is a number all the same. */
  ofText: Ajv2020
}

let compilers: Compilers | null = null

/**
 * Not part of a start, which has no need of it. Where another version was installed in the place of this one before it was
 * loaded, this may fail: the next request tries again.
 */
export async function loadCompilers(): Promise<Compilers> {
  const { Ajv2020 } = await import('ajv/dist/2020.js')
  compilers ??= { ofJson: new Ajv2020(SHARED), ofText: new Ajv2020({ ...SHARED, coerceTypes: true }) }
  return compilers
}

/** Holds requests against the description of their route. */
export class Validation {
  readonly #route: ApiRoute
  // Made at the first request: each takes milliseconds, and there are many routes.
  #query: ValidateFunction | null = null
  #body: ValidateFunction | null = null

  constructor(route: ApiRoute) {
    this.#route = route
  }

  /** Rejects with INVALID_ARGUMENT, and a sentence that says what is wrong and what is allowed. */
  async check({ params, query, body }: Pick<ApiRequest, 'params' | 'query' | 'body'>): Promise<void> {
    checkNames(params)
    const { ofJson, ofText } = compilers ?? (await loadCompilers())
    this.#query ??= ofText.compile(querySchema(this.#route))
    if (!this.#query({ ...query })) throw refusal('query', this.#query.errors![0]!)
    const { body: schema } = this.#route
    if (schema === 'bytes') return
    if (schema === undefined) {
      if (body === null) return
      throw new BrokerError('INVALID_ARGUMENT', 'This takes no body: leave it out')
    }
    this.#body ??= ofJson.compile(closed(schema))
    // A body that may be empty may be left out.
    if (!this.#body(body ?? {})) throw refusal('body', this.#body.errors![0]!)
  }
}

/** MQTT's longest client id, and topic. */
const NAME_BYTES_MAX = 65_535

/** What stands in a path becomes part of keys: U+0000 would end one there, and be in another's place. */
function checkNames(params: ApiRequest['params']): void {
  const { tenant } = params
  if (tenant !== undefined && !isTenantName(tenant)) {
    const message = `"${tenant.slice(0, 100)}" is no tenant: it must be 1 to 64 letters, digits and _ . : @ -`
    throw new BrokerError('INVALID_ARGUMENT', message)
  }
  for (const [name, value] of Object.entries(params)) {
    if (!value.includes('\0') && Buffer.byteLength(value) <= NAME_BYTES_MAX) continue
    throw new BrokerError('INVALID_ARGUMENT', `"${name}" of the path must have at most 65,535 bytes, and no U+0000`)
  }
}

/** The query as one object. */
function querySchema({ query = {} }: ApiRoute): Schema {
  return closed({ type: 'object', properties: query })
}

/** As routes mean it: no fields but those that are named, at any depth. */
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

function refusal(part: 'query' | 'body', error: ErrorObject): BrokerError {
  return new BrokerError('INVALID_ARGUMENT', explain(part, error))
}

/** Values are not repeated: some are secrets. */
function explain(
  part: 'query' | 'body',
  { keyword, instancePath, params, parentSchema, message }: ErrorObject,
): string {
  const path = instancePath.slice(1).replaceAll('/', '.')
  const place = path === '' ? `The ${part}` : `"${path}" of the ${part}`
  switch (keyword) {
    case 'additionalProperties': {
      const known = Object.keys((parentSchema as { properties: object } | undefined)?.properties ?? {})
      const allowed = known.length === 0 ? 'it takes nothing' : `there are ${known.join(', ')}`
      return `${place} knows no "${params.additionalProperty}": ${allowed}`
    }
    case 'required':
      return `${place} must have "${params.missingProperty}"`
    case 'enum':
      return `${place} must be one of ${params.allowedValues.join(', ')}`
    default:
      return `${place} ${message}`
  }
}
