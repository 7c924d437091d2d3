import type { ServerDuplexStream, ServiceDefinition, UntypedServiceImplementation } from '@grpc/grpc-js'
import { schemaOf } from '../services/schema.ts'
import { failStream } from './call-status.ts'
import { bytesMethod } from './connect.ts'
import type { ProtoFile } from './descriptors.ts'
import { status } from './library.ts'

/**
 * Maximum number of responses that the client of one gRPC reflection call may leave unread. Above it, the call fails.
 */
const UNREAD_RESPONSES_MAX = 64

/** The fields of ServerReflectionRequest that are supported. At most one is present. */
interface ReflectionRequest {
  fileByFilename?: string
  fileContainingSymbol?: string
  listServices?: string
}

/** Maps the full names of the services that a node serves to their files in proto/. */
export type ServedServices = ReadonlyMap<string, string>

/** The service defined in proto/grpc/reflection/v1/reflection.proto. */
export const REFLECTION: ServiceDefinition = {
  ServerReflectionInfo: bytesMethod('/grpc.reflection.v1.ServerReflection/ServerReflectionInfo', {
    requestStream: true,
    responseStream: true,
  }),
}

/**
 * Implements the standard gRPC reflection service, for tools that have no .proto files. Callers are not authenticated,
 * so at most `callsMax` calls may be open. Otherwise they could use up the connections that other nodes need.
 */
export function reflectionMethods(served: () => ServedServices, callsMax = 64): UntypedServiceImplementation {
  let calls = 0
  return {
    ServerReflectionInfo: (call: ServerDuplexStream<Buffer, Buffer>) => {
      if (calls >= callsMax)
        return failStream(call, status.RESOURCE_EXHAUSTED, 'Too many concurrent gRPC reflection calls: retry later')
      calls++
      call.on('close', () => calls--)
      import('./descriptors.ts')
        .then(({ describeFiles }) => serveReflection(call, [...served().keys()], describeFiles(served().values())))
        .catch(() =>
          failStream(
            call,
            status.UNAVAILABLE,
            'Cannot serve gRPC reflection: the .proto files in proto/ are unreadable',
          ),
        )
    },
  }
}

function serveReflection(
  call: ServerDuplexStream<Buffer, Buffer>,
  services: readonly string[],
  files: readonly ProtoFile[],
): void {
  call.on('data', (request: Buffer) => {
    if (call.writableEnded) return
    const originalRequest = decodeRequest(request)
    if (originalRequest === null) {
      failStream(call, status.INVALID_ARGUMENT, 'The request is not a valid ServerReflectionRequest')
    } else if (call.writableLength < UNREAD_RESPONSES_MAX)
      call.write(encodeResponse({ originalRequest, ...reflect(originalRequest, services, files) }))
    else
      failStream(
        call,
        status.RESOURCE_EXHAUSTED,
        'Too many unread gRPC reflection responses: read them before sending more requests',
      )
  })
  call.on('end', () => call.end())
}

function reflect(request: ReflectionRequest, services: readonly string[], files: readonly ProtoFile[]): object {
  const { listServices, fileByFilename, fileContainingSymbol: symbol } = request
  if (listServices !== undefined) return { listServicesResponse: { service: services.map((name) => ({ name })) } }
  const file = files.find(({ name, symbols }) =>
    symbol === undefined ? name === fileByFilename : symbols.some((each) => `${symbol}.`.startsWith(`${each}.`)),
  )
  if (file === undefined) {
    const errorMessage = `Unknown file or symbol "${(symbol ?? fileByFilename ?? '').slice(0, 200)}"`
    return { errorResponse: { errorCode: status.NOT_FOUND, errorMessage } }
  }
  const imported = files.filter(({ name }) => file.imports.includes(name))
  return { fileDescriptorResponse: { fileDescriptorProto: [file, ...imported].map(({ descriptor }) => descriptor) } }
}

function decodeRequest(bytes: Buffer): ReflectionRequest | null {
  const type = typeOf('ServerReflectionRequest')
  try {
    return type.toObject(type.decode(bytes))
  } catch {
    return null
  }
}

function encodeResponse(response: object): Buffer {
  return Buffer.from(typeOf('ServerReflectionResponse').encode(response).finish())
}

function typeOf(name: string) {
  return schemaOf('grpc/reflection/v1/reflection.proto').lookupType(name)
}
