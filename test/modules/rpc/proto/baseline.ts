import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import protobuf from 'protobufjs'
import { definitionsOf, parseProto } from '../../../../src/rpc/services/schema.ts'
import { protoFiles } from './typescript.ts'

/**
 * The declarations that clients may rely on, one per line. `npm run proto` adds lines and never changes or removes one,
 * so it cannot hide an incompatible change.
 */
export const BASELINE = join(import.meta.dirname, 'baseline.txt')

export function readBaseline(): string[] {
  return readFileSync(BASELINE, 'utf8').split('\n').filter(Boolean)
}

/** Lists the declarations of FlockMQ's .proto files below a directory. */
export function declarationsIn(directory: string): string[] {
  const files = protoFiles(directory).filter((file) => file.startsWith('flockmq/'))
  const roots = files.map((file) => parseProto(directory, file, { keepCase: true }))
  return [...new Set(roots.flatMap(declarationsOf))].sort()
}

/** Lists every field, enum value and method. Names are included, because JSON clients and generated code use them. */
export function declarationsOf(root: protobuf.Root): string[] {
  return definitionsOf(root).flatMap((each) => membersOf(each).map((member) => `${nameOf(each)}: ${member}`))
}

/** Returns the declarations of the baseline that were changed or removed. */
export function brokenDeclarations(baseline: readonly string[], current: readonly string[]): string[] {
  const kept = new Set(current)
  return baseline.filter((declaration) => !kept.has(declaration))
}

function membersOf(definition: protobuf.ReflectionObject): string[] {
  if (definition instanceof protobuf.Type) return definition.fieldsArray.map(fieldOf)
  if (definition instanceof protobuf.Enum) return Object.entries(definition.values).map((value) => value.join(' = '))
  const side = (type: protobuf.Type | null, stream = false) => `(${stream ? 'stream ' : ''}${nameOf(type!)})`
  return (definition as protobuf.Service).methodsArray.map(
    (method) =>
      `rpc ${method.name}${side(method.resolvedRequestType, method.requestStream)} returns ${side(method.resolvedResponseType, method.responseStream)}`,
  )
}

function fieldOf(field: protobuf.Field): string {
  let type = field.resolvedType === null ? field.type : nameOf(field.resolvedType)
  if (field instanceof protobuf.MapField) type = `map<${field.keyType}, ${type}>`
  else if (field.repeated) type = `repeated ${type}`
  else if (field.options?.proto3_optional) type = `optional ${type}`
  else if (field.partOf !== null) type = `oneof ${field.partOf.name} ${type}`
  return `${type} ${field.name} = ${field.id}`
}

function nameOf({ fullName }: protobuf.ReflectionObject): string {
  return fullName.slice(1)
}
