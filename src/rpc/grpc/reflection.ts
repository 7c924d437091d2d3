import {
  type ServerDuplexStream,
  type ServiceDefinition,
  status,
  type UntypedServiceImplementation,
} from '@grpc/grpc-js'
import { FieldReader, FieldWriter } from '../link/core/protobuf.ts'
import { bytesMethod } from './connect.ts'
import type { ProtoFile } from './descriptors.ts'

/**
 * Maximum number of responses that the client of one gRPC reflection call may leave unread. Above it, the call fails.
 */
const UNREAD_RESPONSES_MAX = 64

/** Field numbers of the oneof in ServerReflectionRequest. */
const FILE_BY_FILENAME = 3
const FILE_CONTAINING_SYMBOL = 4
const LIST_SERVICES = 7

/** The service defined in proto/grpc/reflection/v1/reflection.proto. */
export const REFLECTION: ServiceDefinition = {
  ServerReflectionInfo: bytesMethod('/grpc.reflection.v1.ServerReflection/ServerReflectionInfo', {
    requestStream: true,
    responseStream: true,
  }),
}

/**
 * Implements the standard gRPC reflection service, for tools that have no .proto files. It needs no authentication, and
 * each call holds one of the connections that other nodes also need, so at most `callsMax` calls may be open.
 */
export function reflectionMethods(callsMax = 64): UntypedServiceImplementation {
  let calls = 0
  return {
    ServerReflectionInfo: (call: ServerDuplexStream<Buffer, Buffer>) => {
      if (calls >= callsMax) {
        call.emit('error', {
          code: status.RESOURCE_EXHAUSTED,
          details: 'Too many concurrent gRPC reflection calls: retry later',
        })
        return
      }
      calls++
      call.on('close', () => calls--)
      import('./descriptors.ts').then(
        ({ PROTO_FILES }) => serveReflection(call, PROTO_FILES),
        () =>
          call.emit('error', {
            code: status.UNAVAILABLE,
            details: 'Cannot serve gRPC reflection: the .proto files in proto/ are unreadable',
          }),
      )
    },
  }
}

function serveReflection(call: ServerDuplexStream<Buffer, Buffer>, files: readonly ProtoFile[]): void {
  call.on('data', (request: Buffer) => {
    if (call.writableEnded) return
    if (call.writableLength < UNREAD_RESPONSES_MAX) call.write(reflect(request, files))
    else
      call.emit('error', {
        code: status.RESOURCE_EXHAUSTED,
        details: 'Too many unread gRPC reflection responses: read them before sending more requests',
      })
  })
  call.on('end', () => call.end())
}

function reflect(request: Buffer, files: readonly ProtoFile[]): Buffer {
  const answer = new FieldWriter().message(2, request)
  const reader = new FieldReader(request)
  let [requestField, name] = [0, '']
  while (reader.next()) if (reader.field > 1) [requestField, name] = [reader.field, reader.bytes.toString()]
  if (requestField === LIST_SERVICES)
    return answer.message(6, listOf(files.flatMap(({ services }) => services))).finish()
  const file = files.find((each) => {
    if (requestField === FILE_BY_FILENAME) return each.name === name
    return requestField === FILE_CONTAINING_SYMBOL && each.symbols.some((symbol) => `${name}.`.startsWith(`${symbol}.`))
  })
  if (file !== undefined) return answer.message(4, new FieldWriter().bytes(1, file.descriptor).finish()).finish()
  const problem = new FieldWriter().varint(1, status.NOT_FOUND).text(2, `Unknown file or symbol "${name}"`)
  return answer.message(7, problem.finish()).finish()
}

function listOf(services: readonly string[]): Buffer {
  const list = new FieldWriter()
  for (const name of services) list.message(1, new FieldWriter().text(1, name).finish())
  return list.finish()
}
