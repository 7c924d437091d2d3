/**
 * Shorthands for the API's TypeBox schemas. Choices and nullable values use `enum` and a list of types instead of
 * TypeBox's `anyOf`, because those give clearer validation errors and simpler generated clients.
 */
import {
  type SchemaOptions,
  type Static,
  type TOptional,
  type TProperties,
  type TSchema,
  Type,
} from '@sinclair/typebox'

interface Scalars {
  string: string
  integer: number
  number: number
  boolean: boolean
  null: null
}

/** What a handler may return for a schema. Its arrays may be read-only, and its optional fields undefined. */
export type Output<Schema extends TSchema> = DeepReadonly<Static<Schema>>
type DeepReadonly<Value> = Value extends object
  ? { readonly [Key in keyof Value]: DeepReadonly<Value[Key]> | (undefined extends Value[Key] ? undefined : never) }
  : Value

const described = (description?: string): SchemaOptions => (description === undefined ? {} : { description })

export const object = Type.Object

export const field = <Name extends keyof Scalars>(type: Name | readonly Name[], description?: string) =>
  Type.Unsafe<Scalars[Name]>({ type, ...described(description) })

export const orNull = <Name extends keyof Scalars>(type: Name, description?: string) =>
  field<Name | 'null'>([type, 'null'], description)

export const nullable = <Schema extends TSchema>(schema: Schema, description?: string) =>
  Type.Unsafe<Static<Schema> | null>({ ...schema, type: [schema.type, 'null'], ...described(description) })

export const list = <Item extends TSchema>(items: Item, description?: string) =>
  Type.Array(items, described(description))

export const choice = <const Value>(values: readonly Value[], options: SchemaOptions = {}) =>
  Type.Unsafe<Value>({ enum: values, ...options })

/** Adds keywords to a schema. Use this instead of a spread, whose type cannot be written to a declaration file. */
export const refine = <Schema extends TSchema>(schema: Schema, options: SchemaOptions): Schema => ({
  ...schema,
  ...options,
})

/** An object with any keys. */
export const record = <Value extends TSchema>(values: Value, options: SchemaOptions = {}) =>
  Type.Unsafe<Record<string, Static<Value>>>({ type: 'object', additionalProperties: values, ...options })

/** Marks all of the given fields of an object as optional. */
export function optional<Fields extends TProperties>(fields: Fields) {
  const entries = Object.entries(fields).map(([name, schema]) => [name, Type.Optional(schema)])
  return Object.fromEntries(entries) as { [Name in keyof Fields]: TOptional<Fields[Name]> }
}

export const TEXT = field('string')

export const COUNT = field('integer')
export const FLAG = field('boolean')
export const TEXTS = list(TEXT)

export const VERSION = field('integer', 'Changes with every edit. An update can be made conditional on it.')
export const IF_VERSION = Type.Integer({
  minimum: 0,
  description: 'The `version` that was read. If it has changed since then, the request fails with 409.',
})

export const SILENT = list(
  object({ node: TEXT, error: TEXT }),
  'Nodes that did not respond. Their data is missing from the result.',
)

/** An object with the given fields, and with `warnings` if it has any. */
export function warned<Fields extends TProperties>(properties: Fields) {
  const description =
    'Probable mistakes, such as a trailing space. The text applies as it is. Absent if there are none.'
  return object({ ...properties, warnings: Type.Optional(list(TEXT, description)) })
}
