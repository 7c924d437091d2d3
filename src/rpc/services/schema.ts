import { join } from 'node:path'
import type { Field, IParseOptions, NamespaceBase, ReflectionObject, Root, Type } from 'protobufjs'
import { BrokerError } from '../../base/errors.ts'
import { protobuf } from '../../base/io/libraries.ts'
import { protoDirectory } from '../../base/io/package-root.ts'
import type { Method } from './method.ts'

const roots = new Map<string, Root>()
const storedRoots = new Map<string, Root>()

/**
 * The rules of the stored formats where they differ from proto3, as features of Protobuf Editions:
 * - A field that is set to its default value is written, and is present after decoding. Replicas of different releases
 *   must store the same bytes for the same command.
 * - Invalid UTF-8 is decoded as U+FFFD. protobufjs writes a lone surrogate as invalid UTF-8, and one such string must not
 *   make a backup or a Raft entry unreadable.
 */
const STORED_FEATURES = { field_presence: 'EXPLICIT', utf8_validation: 'NONE' }

/**
 * Returns the parsed schema of a .proto file in proto/, including its imports. The file is parsed on first use, so that
 * start-up stays fast.
 */
export function schemaOf(file: string): Root {
  return roots.getOrInsertComputed(file, () => parseProto(protoDirectory(), file))
}

/** Like {@link schemaOf}, for messages that are stored on disk or in a backup. See {@link STORED_FEATURES}. */
export function storedSchemaOf(file: string): Root {
  const known = storedRoots.get(file)
  if (known !== undefined) return known
  const parsed = parseProto(protoDirectory(), file)
  for (const definition of definitionsOf(parsed)) definition.setOption('features', STORED_FEATURES)
  // protobufjs resolves features once, on loading, so the new options take effect only in a copy.
  const root = protobuf().Root.fromJSON(parsed.toJSON())
  root.resolveAll()
  storedRoots.set(file, root)
  return root
}

/** Parses a .proto file and its imports, whose paths are relative to `directory`. */
export function parseProto(directory: string, file: string, options: IParseOptions = {}): Root {
  const root = new (protobuf().Root)()
  root.resolvePath = (_origin, target) => join(directory, target)
  root.loadSync(file, options).resolveAll()
  return root
}

/** Returns the request and response types of a method. */
export function typesOf({ file, service, name }: Method): { request: Type; response: Type } {
  const { resolvedRequestType, resolvedResponseType } = schemaOf(file).lookupService(service).methods[name]!
  return { request: resolvedRequestType!, response: resolvedResponseType! }
}

/**
 * Returns a copy of a message in which every field is present, as the generated types promise. A missing field is null
 * if it is `optional` or part of a oneof, and otherwise has its protobuf default.
 */
export function withDefaults(type: Type, message: object, unknownEnums: UnknownEnums = 'reject'): object {
  const given = message as Record<string, unknown>
  return Object.fromEntries(
    type.fieldsArray.map((field) => [field.name, fieldValue(field, given[field.name], unknownEnums)]),
  )
}

/**
 * How to decode an unknown protobuf enum value. In a request it is rejected. In a response, which may come from a newer
 * node, it is replaced with the enum's default.
 */
type UnknownEnums = 'reject' | 'default'

function fieldValue(field: Field, value: unknown, unknownEnums: UnknownEnums): unknown {
  const type = field.resolvedType
  const complete = (each: unknown) => {
    if (type instanceof protobuf().Type) return withDefaults(type, each as object, unknownEnums)
    if (type === null || Object.hasOwn(type.values, each as string)) return each
    if (unknownEnums === 'default') return type.valuesById[0]
    throw new BrokerError('INVALID_ARGUMENT', `${field.name} must be one of ${Object.keys(type.values).join(', ')}`)
  }
  if (field.map) return Object.fromEntries(Object.entries(value ?? {}).map(([key, each]) => [key, complete(each)]))
  if (field.repeated) return ((value ?? []) as unknown[]).map(complete)
  if (value !== undefined && value !== null) return complete(value)
  if (field.partOf !== null) return null
  if (type instanceof protobuf().Enum) return type.valuesById[0]
  if (type !== null) return complete({})
  if (field.bytes) return Buffer.alloc(0)
  return field.long ? 0 : field.typeDefault
}

/** Returns the messages, enums and services below a namespace, including nested ones. */
export function definitionsOf(namespace: NamespaceBase): ReflectionObject[] {
  return namespace.nestedArray.flatMap((each) => [
    ...(each instanceof protobuf().Type || each instanceof protobuf().Enum || each instanceof protobuf().Service
      ? [each]
      : []),
    ...(each instanceof protobuf().Namespace ? definitionsOf(each) : []),
  ])
}
