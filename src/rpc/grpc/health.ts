import type {
  ServerUnaryCall,
  ServerWritableStream,
  ServiceDefinition,
  sendUnaryData,
  UntypedServiceImplementation,
} from '@grpc/grpc-js'
import { schemaOf } from '../services/schema.ts'
import { failStream } from './call-status.ts'
import { bytesMethod } from './connect.ts'
import { status } from './library.ts'

type Status = 'SERVING' | 'NOT_SERVING' | 'SERVICE_UNKNOWN'

const MALFORMED = { code: status.INVALID_ARGUMENT, details: 'The request is not a valid HealthCheckRequest' }

type Watch = ServerWritableStream<Buffer, Buffer>

/** The service defined in proto/grpc/health/v1/health.proto. */
export const HEALTH: ServiceDefinition = {
  Check: bytesMethod('/grpc.health.v1.Health/Check', { requestStream: false, responseStream: false }),
  Watch: bytesMethod('/grpc.health.v1.Health/Watch', { requestStream: false, responseStream: true }),
}

/** The standard gRPC health service. It reports on the whole process (empty service name) and on each gRPC service. */
export class HealthService {
  readonly #services: () => readonly string[]
  /** The open gRPC health Watch calls, each with the serving status last sent to it. */
  readonly #watches = new Map<Watch, Status>()
  readonly #watchesMax: number
  #serving = false

  constructor(services: () => readonly string[], watchesMax = 64) {
    this.#services = services
    this.#watchesMax = watchesMax
  }

  readonly methods: UntypedServiceImplementation = {
    Check: (call: ServerUnaryCall<Buffer, Buffer>, answer: sendUnaryData<Buffer>) => {
      const found = this.#statusOf(call.request)
      if (found === null) answer(MALFORMED)
      else if (found !== 'SERVICE_UNKNOWN') answer(null, encodeStatus(found))
      else answer({ code: status.NOT_FOUND, details: 'Unknown service' })
    },
    Watch: (call: Watch) => {
      if (this.#watches.size >= this.#watchesMax) {
        return failStream(
          call,
          status.RESOURCE_EXHAUSTED,
          'Too many concurrent gRPC health Watch calls: close one, or retry later',
        )
      }
      const found = this.#statusOf(call.request)
      if (found === null) return void call.emit('error', MALFORMED)
      call.write(encodeStatus(found))
      if (found === 'SERVICE_UNKNOWN') return
      this.#watches.set(call, found)
      call.on('close', () => this.#watches.delete(call))
    },
  }

  set serving(serving: boolean) {
    this.#serving = serving
    const now = serving ? 'SERVING' : 'NOT_SERVING'
    for (const [call, last] of this.#watches) {
      if (last === now) continue
      this.#watches.set(call, now)
      call.write(encodeStatus(now))
    }
  }

  /** Returns the status of the service that the request names, or null if the request is malformed. */
  #statusOf(request: Buffer): Status | null {
    let service: string
    try {
      service = (typeOf('HealthCheckRequest').decode(request) as unknown as { service: string }).service
    } catch {
      return null
    }
    if (service !== '' && !this.#services().includes(service)) return 'SERVICE_UNKNOWN'
    return this.#serving ? 'SERVING' : 'NOT_SERVING'
  }
}

function encodeStatus(status: Status): Buffer {
  const type = typeOf('HealthCheckResponse')
  return Buffer.from(type.encode(type.fromObject({ status })).finish())
}

function typeOf(name: string) {
  return schemaOf('grpc/health/v1/health.proto').lookupType(name)
}
