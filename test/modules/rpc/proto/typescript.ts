import { execFileSync } from 'node:child_process'
import { readdirSync } from 'node:fs'
import { basename, join, relative } from 'node:path'
import protobuf from 'protobufjs'
import { definitionsOf, parseProto } from '../../../../src/rpc/services/schema.ts'

const REPOSITORY = join(import.meta.dirname, '../../../..')
const SCALARS: Record<string, string> = { string: 'string', bool: 'boolean', bytes: 'Uint8Array' }

type Named = protobuf.Type | protobuf.Enum

/** Lists the .proto files below a directory, as sorted relative paths. */
export function protoFiles(directory: string): string[] {
  return readdirSync(directory, { recursive: true, encoding: 'utf8' })
    .filter((file) => file.endsWith('.proto'))
    .sort()
}

/** Returns the name of the module that is generated from a .proto file. */
export function moduleOf(file: string): string {
  return `${basename(file, '.proto').replaceAll('_', '-')}.ts`
}

/**
 * Generates the TypeScript module for a .proto file. proto-loader-gen-types is not used because it writes a file and two
 * types for each message, and callback-style service interfaces.
 */
export function generateTypes(directory: string, file: string, contractPath = '../services/contract.ts'): string {
  const root = parseProto(directory, file, { alternateCommentMode: true })
  const fileOf = ({ filename, fullName }: protobuf.ReflectionObject) => {
    if (filename === null) throw new Error(`${file} uses ${fullName}: well-known types are not supported`)
    return relative(directory, filename)
  }
  const imports = new Map<string, Set<string>>()
  const use = (path: string, name: string) => {
    imports.set(path, (imports.get(path) ?? new Set<string>()).add(name))
    return name
  }
  const reference = (type: Named) =>
    fileOf(type) === file ? nameOf(type) : use(`./${moduleOf(fileOf(type))}`, nameOf(type))
  const blocks = definitionsOf(root)
    .filter(({ filename }) => filename === join(directory, file))
    .flatMap((each) => {
      if (each instanceof protobuf.Type) return [messageOf(each, reference)]
      if (each instanceof protobuf.Enum) return [enumOf(each)]
      if (!(each instanceof protobuf.Service)) return []
      use(contractPath, 'CallContext')
      use(contractPath, 'ProtoService')
      return [serviceOf(each, file, reference)]
    })
  const header = [
    `// Generated from proto/${file} by \`npm run proto\`. Do not edit.\n`,
    ...[...imports].map(([path, names]) => `import type { ${[...names].sort().join(', ')} } from '${path}'`),
  ]
  return format([header.join('\n'), ...blocks].join('\n\n'))
}

function messageOf(type: protobuf.Type, reference: (type: Named) => string): string {
  const fields = type.fieldsArray.map((field) => {
    const element = field.resolvedType === null ? (SCALARS[field.type] ?? 'number') : reference(field.resolvedType)
    let text = element
    if (field.map) text = `Readonly<Record<string, ${element}>>`
    else if (field.repeated) text = `readonly ${element}[]`
    else if (field.partOf !== null) text = `${element} | null`
    return `${commentOf(field.comment)}${field.name}: ${text}`
  })
  if (fields.length === 0) return `${commentOf(type.comment)}export type ${nameOf(type)} = Record<string, never>`
  return `${commentOf(type.comment)}export interface ${nameOf(type)} {\n${fields.join('\n')}\n}`
}

function enumOf(type: protobuf.Enum): string {
  const values = Object.keys(type.values).map((name) => `'${name}'`)
  return `${commentOf(type.comment)}export type ${nameOf(type)} = ${values.join(' | ')}`
}

function serviceOf(service: protobuf.Service, file: string, reference: (type: Named) => string): string {
  const keyOf = ({ name }: protobuf.Method) => name[0]!.toLowerCase() + name.slice(1)
  const signatures = service.methodsArray.map((method) => {
    if (method.requestStream) throw new Error(`${method.fullName}: client streaming is not supported`)
    const result = `${method.responseStream ? 'AsyncIterable' : 'Promise'}<${reference(method.resolvedResponseType!)}>`
    return `${commentOf(method.comment)}${keyOf(method)}(request: ${reference(method.resolvedRequestType!)}, call: CallContext): ${result}`
  })
  const kinds = service.methodsArray.map(
    (method) => `${keyOf(method)}: '${method.responseStream ? 'stream' : 'unary'}'`,
  )
  return `${commentOf(service.comment)}export interface ${service.name}Rpc {\n${signatures.join('\n')}\n}

    export const ${service.name.toUpperCase()}_PROTO: ProtoService<${service.name}Rpc> = {
      name: '${service.fullName.slice(1)}',
      file: '${file}',
      methods: {\n${kinds.join(',\n')}\n},
    }`
}

/** A nested type is named after its parents: `Session.Queue` becomes `SessionQueue`. */
function nameOf(type: Named): string {
  return (type.parent instanceof protobuf.Type ? nameOf(type.parent) : '') + type.name
}

function commentOf(comment: string | null): string {
  if (!comment) return ''
  const lines = comment.replaceAll('*/', '*\\/').split('\n')
  if (lines.length === 1) return `/** ${lines[0]} */\n`
  return `/**\n${lines.map((line) => ` * ${line}`.trimEnd()).join('\n')}\n */\n`
}

function format(source: string): string {
  const biome = join(REPOSITORY, 'node_modules/.bin/biome')
  const args = ['check', '--write', '--stdin-file-path=src/rpc/generated/types.ts']
  return execFileSync(biome, args, { cwd: REPOSITORY, input: source, encoding: 'utf8' })
}
