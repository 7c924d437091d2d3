import { existsSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { type AnyDefinition, loadSync, type ServiceDefinition } from '@grpc/proto-loader'
import { assert } from '../../base/assert.ts'
import { FieldReader } from '../link/core/protobuf.ts'

const FILES = ['flockmq/link.proto', 'grpc/health/v1/health.proto', 'grpc/reflection/v1/reflection.proto']

/** A file of proto/, in the form that gRPC reflection needs. */
export interface ProtoFile {
  name: string
  services: readonly string[]
  /** The fully qualified names of the services, messages and enums that the .proto file defines. */
  symbols: readonly string[]
  /** The encoded FileDescriptorProto. */
  descriptor: Buffer
}

const definitions = FILES.map((file) =>
  loadSync(file, { includeDirs: [protoDirectory()], enums: String, longs: Number }),
)

/**
 * The descriptors of all files. This module is imported on the first reflection request, because parsing them is slower
 * than loading the rest of rpc.
 */
export const PROTO_FILES: readonly ProtoFile[] = definitions.map((definition) => {
  const symbols = Object.keys(definition)
  const descriptor = descriptorOf(Object.values(definition))
  const reader = new FieldReader(descriptor)
  assert(reader.next() && reader.field === 1, 'A file descriptor must start with the file name')
  return {
    name: reader.bytes.toString(),
    services: symbols.filter((symbol) => isService(definition[symbol]!)),
    symbols,
    descriptor,
  }
})

function isService(definition: AnyDefinition): definition is ServiceDefinition {
  return !('format' in definition)
}

function descriptorOf(definitions: readonly AnyDefinition[]): Buffer {
  for (const each of definitions) if (!isService(each)) return each.fileDescriptorProtos[0]!
  throw new Error('Cannot serve gRPC reflection: a file in proto/ defines no message type')
}

/** Finds the proto/ directory at the package root, above build/ and src/. */
function protoDirectory(): string {
  for (let directory = import.meta.dirname; ; directory = dirname(directory)) {
    if (existsSync(join(directory, 'proto', FILES[0]!))) return join(directory, 'proto')
    assert(dirname(directory) !== directory, "The package's proto/ directory is missing")
  }
}
