import { invalidInput } from '../../base/text/invalid-input.ts'
import { parseFieldPath, parseTopicLevel, parseUserProperty } from '../../domain/field-path.ts'

export const FIELDS_MAX = 32
/** Maximum characters of one field's name. */
const NAME_LENGTH_MAX = 256

/** Every row has these, so a field of that name would collide with them. */
const COLUMNS = ['time', 'topic']
const ATTRIBUTES = ['clientId', 'tenant', 'qos', 'retain', 'contentType', 'responseTopic'] as const
/** One name of a list. Commas in brackets, and brackets in quotes, belong to the name. */
const LIST_ITEM = /(?:\["[^"]*"\]|\['[^']*'\]|\[[^[\]]*\]|[^,])*/y

/** A part of a message. `name` is the text that the user typed. */
export type Field = { name: string } & (
  | { source: 'payload'; path: readonly string[] }
  | { source: 'level'; level: number }
  | { source: 'userProperty'; property: string }
  | { source: (typeof ATTRIBUTES)[number] }
)

/** Parses a list of field names that are separated by commas. Throws INVALID_ARGUMENT. */
export function parseFields(list: string): Field[] {
  if (list.length > FIELDS_MAX * (NAME_LENGTH_MAX + 2))
    throw invalidInput('fields', list, `give at most ${FIELDS_MAX} names of up to ${NAME_LENGTH_MAX} characters`)
  const fields: Field[] = []
  for (let at = 0; at <= list.length; at = LIST_ITEM.lastIndex + 1) {
    if (fields.length === FIELDS_MAX) throw invalidInput('fields', list, `give at most ${FIELDS_MAX}`)
    LIST_ITEM.lastIndex = at
    const name = LIST_ITEM.exec(list)![0].trim()
    if (name === '') throw invalidInput('fields', list, 'a name is empty; write a list such as temp,hum')
    if (fields.some((field) => field.name === name)) throw invalidInput('field', name, 'it is listed twice')
    fields.push(parseField(name))
  }
  return fields
}

/** Whether a payload's member with this key needs the prefix `payload.`. */
export function isReservedName(key: string): boolean {
  return key === 'payload' || COLUMNS.includes(key) || ATTRIBUTES.some((each) => each === key)
}

function parseField(name: string): Field {
  if (name.length > NAME_LENGTH_MAX)
    throw invalidInput('field', name, `a name has at most ${NAME_LENGTH_MAX} characters`)
  if (COLUMNS.includes(name))
    throw invalidInput('field', name, `every row has it already; for a member of the payload, write payload.${name}`)
  const attribute = ATTRIBUTES.find((each) => each === name)
  if (attribute !== undefined) return { name, source: attribute }
  const level = parseTopicLevel(name)
  if (level !== null) return { name, source: 'level', level }
  const property = parseUserProperty(name)
  if (property !== null) return { name, source: 'userProperty', property }
  const path =
    parseFieldPath(name, 'payload', true) ?? parseFieldPath(name.startsWith('[') ? name : `.${name}`, '', true)
  if (path !== null) return { name, source: 'payload', path }
  const forms = 'temp, payload.a.b[0], payload["any name"], payload, topic[1], clientId or userProperty[NAME]'
  throw invalidInput('field', name, `use a name such as ${forms}`)
}
