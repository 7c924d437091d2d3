/**
 * The JSON schema with which the API describes a configurable option. Used for both tenant settings and connector
 * options.
 */
import { type TProperties, Type } from '@sinclair/typebox'
import { choice, field, list, object, optional, TEXT } from './schema.ts'

/**
 * Returns the JSON schema for the API's description of a configuration option: its type, default and so on.
 * @param fields further properties to add to the schema, all of them required
 */
export function optionSchema<Fields extends TProperties>(fields: Fields) {
  return object({
    type: choice(['boolean', 'integer', 'string', 'secret', 'choice', 'list', 'mapping', 'records']),
    sentence: field('string', 'What the option does.'),
    ...optional({
      default: Type.Union([field(['string', 'number', 'boolean', 'null']), list(TEXT)]),
      min: field('integer'),
      max: field('integer', 'The largest value, or for `records` the maximum number of entries.'),
      allowsZero: field('boolean', '0 is allowed although `min` is higher, and stands for no limit.'),
      unit: TEXT,
      retains: field('boolean', 'A lower value deletes data.'),
      choices: list(field(['string', 'number'])),
      pattern: field('string', 'A regular expression that the text, or each item of a list, must match.'),
      allowed: field('string', 'Describes the valid values.'),
      itemsMax: field('integer', 'The maximum number of items in a list.'),
      required: field('boolean'),
      absent: field('string', 'What applies if the option is not set.'),
      live: field('boolean', 'A change needs no restart.'),
    }),
    ...fields,
  })
}
