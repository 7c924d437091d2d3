import { relative, sep } from 'node:path'
import protobuf from 'protobufjs'
import descriptor from 'protobufjs/ext/descriptor.js'
import { protoDirectory } from '../../base/io/package-root.ts'
import { definitionsOf, parseProto } from '../services/schema.ts'

/** A file of proto/, in the form that gRPC reflection needs. */
export interface ProtoFile {
  name: string
  /** The files that this one depends on, directly or not. */
  imports: readonly string[]
  /** The fully qualified names of the services, messages and enums that the file defines. */
  symbols: readonly string[]
  /** The encoded FileDescriptorProto. */
  descriptor: Buffer
}

/** Field numbers in descriptor.proto, by which SourceCodeInfo names the definition that a comment belongs to. */
const PATH = { message: 4, enum: 5, service: 6, nestedMessage: 3, nestedEnum: 4, member: 2 }

const described = new Map<string, ProtoFile>()

/**
 * Returns the gRPC reflection descriptors of the named .proto files and their imports. This module is loaded only on
 * the first reflection request.
 */
export function describeFiles(names: Iterable<string>): ProtoFile[] {
  const all = new Set([...names].flatMap((name) => [name, ...describeFile(name).imports]))
  return Array.from(all, describeFile)
}

/**
 * Builds the descriptor of one file. protobufjs's own `toDescriptor` is not used, because it omits imports and comments
 * and misnames map entries, so strict tools such as grpcurl reject its output.
 */
function describeFile(name: string): ProtoFile {
  const known = described.get(name)
  if (known !== undefined) return known
  const directory = protoDirectory()
  const definitions = definitionsOf(parseProto(directory, name, { keepCase: true, alternateCommentMode: true }))
  const fileOf = ({ filename }: protobuf.ReflectionObject) => relative(directory, filename!).replaceAll(sep, '/')
  const own = definitions.filter((each) => fileOf(each) === name && !(each.parent instanceof protobuf.Type))
  const imports = [...new Set(definitions.map(fileOf))].filter((file) => file !== name)
  const builder = new DescriptorBuilder()
  const file = descriptor.FileDescriptorProto.fromObject({
    name,
    package: own[0]!.parent!.fullName.slice(1),
    dependency: imports,
    syntax: 'proto3',
    messageType: only(protobuf.Type, own).map((type, i) => builder.message(type, [PATH.message, i])),
    enumType: only(protobuf.Enum, own).map((type, i) => builder.enum(type, [PATH.enum, i])),
    service: only(protobuf.Service, own).map((service, i) => builder.service(service, [PATH.service, i])),
    sourceCodeInfo: { location: builder.comments },
  })
  const encoded = Buffer.from(descriptor.FileDescriptorProto.encode(file).finish())
  const result = { name, imports, symbols: own.map(({ fullName }) => fullName.slice(1)), descriptor: encoded }
  described.set(name, result)
  return result
}

/** Converts definitions to the messages of descriptor.proto, and collects their comments. */
class DescriptorBuilder {
  readonly comments: object[] = []

  message(type: protobuf.Type, path: number[]): object {
    // A protobuf descriptor represents each `optional` field by a synthetic oneof. Synthetic oneofs must come after the
    // declared ones.
    const isSynthetic = (oneof: protobuf.OneOf) => Number(isOptional(oneof.fieldsArray[0]!))
    const oneofs = type.oneofsArray.toSorted((a, b) => isSynthetic(a) - isSynthetic(b))
    const nested = only(protobuf.Type, type.nestedArray)
    return {
      name: this.#named(type, path),
      field: type.fieldsArray.map((field, i) => ({
        name: this.#named(field, [...path, PATH.member, i]),
        jsonName: protobuf.util.camelCase(field.name),
        number: field.id,
        label: field.repeated || field.map ? 'LABEL_REPEATED' : 'LABEL_OPTIONAL',
        ...(field.map ? { type: 'TYPE_MESSAGE', typeName: `${type.fullName}.${entryNameOf(field)}` } : typeOf(field)),
        ...(field.partOf === null ? {} : { oneofIndex: oneofs.indexOf(field.partOf) }),
        ...(isOptional(field) ? { proto3Optional: true } : {}),
      })),
      oneofDecl: oneofs.map(({ name }) => ({ name })),
      nestedType: [
        ...nested.map((each, i) => this.message(each, [...path, PATH.nestedMessage, i])),
        ...only(protobuf.MapField, type.fieldsArray).map(mapEntryOf),
      ],
      enumType: only(protobuf.Enum, type.nestedArray).map((each, i) => this.enum(each, [...path, PATH.nestedEnum, i])),
    }
  }

  enum(type: protobuf.Enum, path: number[]): object {
    const value = Object.entries(type.values).map(([name, number], i) => ({
      name: this.#named({ name, comment: type.comments[name] ?? null }, [...path, PATH.member, i]),
      number,
    }))
    return { name: this.#named(type, path), value }
  }

  service(service: protobuf.Service, path: number[]): object {
    const method = service.methodsArray.map((each, i) => ({
      name: this.#named(each, [...path, PATH.member, i]),
      inputType: each.resolvedRequestType!.fullName,
      outputType: each.resolvedResponseType!.fullName,
      clientStreaming: each.requestStream,
      serverStreaming: each.responseStream,
    }))
    return { name: this.#named(service, path), method }
  }

  /** Returns the name of a protobuf definition, and adds the definition's comment to the descriptor's source info. */
  #named({ name, comment }: { name: string; comment: string | null }, path: number[]): string {
    if (comment) this.comments.push({ path, span: [0, 0, 0], leadingComments: `${comment.replaceAll(/^/gm, ' ')}\n` })
    return name
  }
}

function typeOf({ type, resolvedType }: protobuf.FieldBase): object {
  if (resolvedType === null) return { type: `TYPE_${type.toUpperCase()}` }
  return { type: resolvedType instanceof protobuf.Enum ? 'TYPE_ENUM' : 'TYPE_MESSAGE', typeName: resolvedType.fullName }
}

/**
 * Builds the entry type of a protobuf map field. Descriptors represent a map as a repeated message with the fields
 * `key` and `value`.
 */
function mapEntryOf(field: protobuf.MapField): object {
  return {
    name: entryNameOf(field),
    field: [
      { name: 'key', number: 1, label: 'LABEL_OPTIONAL', type: `TYPE_${field.keyType.toUpperCase()}` },
      { name: 'value', number: 2, label: 'LABEL_OPTIONAL', ...typeOf(field) },
    ],
    options: { mapEntry: true },
  }
}

function entryNameOf({ name }: protobuf.FieldBase): string {
  return `${protobuf.util.ucFirst(protobuf.util.camelCase(name))}Entry`
}

function isOptional(field: protobuf.Field): boolean {
  return field.options?.proto3_optional === true
}

function only<Kind>(kind: new (...args: never[]) => Kind, objects: readonly unknown[]): Kind[] {
  return objects.filter((each): each is Kind => each instanceof kind)
}
