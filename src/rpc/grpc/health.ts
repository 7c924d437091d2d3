import {
  type ServerUnaryCall,
  type ServerWritableStream,
  type ServiceDefinition,
  type sendUnaryData,
  status,
  type UntypedServiceImplementation,
} from '@grpc/grpc-js'
import { FieldReader, FieldWriter } from '../link/core/protobuf.ts'
import { bytesMethod } from './connect.ts'

/** The values of `ServingStatus` in health.proto. */
const STATUS = { SERVING: 1, NOT_SERVING: 2, SERVICE_UNKNOWN: 3 } as const
type Status = keyof typeof STATUS

type Watch = ServerWritableStream<Buffer, Buffer>

/** The service defined in proto/grpc/health/v1/health.proto. */
export const HEALTH: ServiceDefinition = {
  Check: bytesMethod('/grpc.health.v1.Health/Check', { requestStream: false, responseStream: false }),
  Watch: bytesMethod('/grpc.health.v1.Health/Watch', { requestStream: false, responseStream: true }),
}

/** The standard gRPC health service. It reports on the whole process (empty service name) and on each gRPC service. */
export class HealthService {
  readonly #services: readonly string[]
  /** The open gRPC health Watch calls, each with the serving status last sent to it. */
  readonly #watches = new Map<Watch, Status>()
  readonly #watchesMax: number
  #serving = false

  constructor(services: readonly string[], watchesMax = 64) {
    this.#services = ['', ...services]
    this.#watchesMax = watchesMax
  }

  readonly methods: UntypedServiceImplementation = {
    Check: (call: ServerUnaryCall<Buffer, Buffer>, answer: sendUnaryData<Buffer>) => {
      const found = this.#statusOf(call.request)
      if (found !== 'SERVICE_UNKNOWN') answer(null, encodeStatus(found))
      else answer({ code: status.NOT_FOUND, details: 'Unknown service' })
    },
    Watch: (call: Watch) => {
      if (this.#watches.size >= this.#watchesMax) {
        call.emit('error', {
          code: status.RESOURCE_EXHAUSTED,
          details: 'Too many concurrent gRPC health Watch calls: close one, or retry later',
        })
        return
      }
      const found = this.#statusOf(call.request)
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

  #statusOf(request: Buffer): Status {
    const reader = new FieldReader(request)
    let service = ''
    while (reader.next()) if (reader.field === 1) service = reader.bytes.toString()
    if (!this.#services.includes(service)) return 'SERVICE_UNKNOWN'
    return this.#serving ? 'SERVING' : 'NOT_SERVING'
  }
}

function encodeStatus(status: Status): Buffer {
  return new FieldWriter().varint(1, STATUS[status]).finish()
}
