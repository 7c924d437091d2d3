/** Reads and changes a connector definition by key, such as `tls.ca` or `out.0.filter`. */
import type { Result } from '../../api/index.ts'

export type Kind = Result<'GET /connector-types'>['types'][number]
export type Option = Kind['options'][number]

export type Definition = Result<'GET /tenants/{tenant}/connectors/{name}'>['definition']

type Values = Record<string, unknown>

export function valueAt(definition: Definition, key: string): unknown {
  return key.split('.').reduce<unknown>((parent, name) => (parent as Values | null | undefined)?.[name], definition)
}

/**
 * Returns a copy of a connector definition with the value at `key` replaced. All other keys are kept, including those
 * that the editor form does not know.
 */
export function withValue(definition: Definition, key: string, value: unknown): Definition {
  const replace = (parent: unknown, [name, ...rest]: string[]): unknown => {
    if (name === undefined) return value
    if (Array.isArray(parent)) return parent.map((item, index) => (`${index}` === name ? replace(item, rest) : item))
    const values = (typeof parent === 'object' ? parent : null) as Values | null
    return { ...values, [name]: replace(values?.[name], rest) }
  }
  return replace(definition, key.split('.')) as Definition
}

/**
 * Removes empty strings from all lists in a connector definition. They come from blank lines in the form's text areas.
 */
export function withoutBlanks(definition: Definition): Definition {
  const clean = (_: string, value: unknown) => (Array.isArray(value) ? value.filter((item) => item !== '') : value)
  return JSON.parse(JSON.stringify(definition, clean))
}

/**
 * Parses a connector definition that the user has entered as JSON. Throws unless its `type` field is one of `types`.
 */
export function parseDefinition(text: string, types: readonly string[]): Definition {
  let parsed: Partial<Definition> | null
  try {
    parsed = JSON.parse(text)
  } catch (cause) {
    throw new Error(`The definition is not valid JSON: ${(cause as Error).message}`)
  }
  if (types.includes(parsed?.type as string)) return parsed as Definition
  throw new Error(`The definition must be a JSON object whose "type" is ${types.join(' or ')}.`)
}
