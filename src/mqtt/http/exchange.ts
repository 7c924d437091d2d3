import type { IncomingMessage, ServerResponse } from 'node:http'
import { CallerMemory, type Charge } from '../../rpc/access/caller-memory.ts'
import { type FairPool, type Share, tenantHolder } from '../../rpc/access/fair-pool.ts'
import { headBytesOf } from '../../rpc/access/input-meter.ts'
import { REASON } from '../codec/index.ts'
import type { Device } from './login.ts'
import { RequestRefused } from './responses.ts'

/** The first buffer for a body. It doubles as bytes arrive, so a declared length alone reserves little. */
const FIRST_BUFFER_BYTES = 4096
/** The memory of a pending request, besides its headers and its payload. */
const REQUEST_BYTES = 8 * 1024
/** What a publish counts as among the pending payloads, besides its own. */
const PUBLISH_BYTES = 2048

/** One request and its response, with the payload memory that they hold. */
export class Exchange {
  readonly request: IncomingMessage
  readonly response: ServerResponse
  /** The sender, once the request has logged in. */
  device: Device | null = null
  /** Called when the sender's tenant is charged for the request. */
  onCharged: () => void = () => {}
  readonly #expectsContinue: boolean
  readonly #payloads: FairPool
  readonly #memory: CallerMemory
  #charge: Charge | null = null
  #onEvicted: (error: Error) => void = () => this.abort()
  readonly #shares: Share[] = []
  readonly #onRelease: (() => void)[] = []

  constructor(
    request: IncomingMessage,
    response: ServerResponse,
    expectsContinue: boolean,
    payloads: FairPool,
    memory = new CallerMemory(),
  ) {
    this.request = request
    this.response = response
    this.#expectsContinue = expectsContinue
    this.#payloads = payloads
    this.#memory = memory
  }

  /** The length of the request's body, or null if it is chunked. */
  get declaredBytes(): number | null {
    const { headers } = this.request
    return headers['transfer-encoding'] === undefined ? Number(headers['content-length'] ?? 0) : null
  }

  /** Charges the request to the tenant of its sender, or throws OVERLOADED. */
  admit(device: Device): void {
    this.device = device
    const bytes = REQUEST_BYTES + headBytesOf(this.request)
    this.#charge = this.#memory.take(tenantHolder(device.tenant), bytes, (error) => this.#onEvicted(error))
    this.onCharged()
  }

  /** Reads the body. Rejects if it is too large or incomplete, or if the tenant's share of the memory is used up. */
  readBody(tenant: string, bytesMax: number): Promise<Buffer> {
    const { request, declaredBytes } = this
    const holder = tenantHolder(tenant)
    return new Promise((resolve, reject) => {
      const tooLarge = () =>
        new RequestRefused(413, `The payload exceeds packetBytesMax (${bytesMax} bytes)`, REASON.PACKET_TOO_LARGE)
      let buffer = Buffer.alloc(0)
      let length = 0
      const fail = (error: unknown) => {
        request.off('data', append)
        reject(error)
      }
      const append = (chunk: Buffer) => {
        const needed = length + chunk.length
        if (needed > bytesMax) return fail(tooLarge())
        if (needed > buffer.length) {
          const size = Math.min(Math.max(needed, 2 * buffer.length, FIRST_BUFFER_BYTES), declaredBytes ?? bytesMax)
          try {
            this.#shares.push(this.#payloads.take(holder, size - buffer.length, fail))
            this.#charge?.add(size - buffer.length)
          } catch (error) {
            return fail(error)
          }
          buffer = Buffer.concat([buffer], size)
        }
        length += chunk.copy(buffer, length)
      }
      const incomplete = () => fail(new RequestRefused(400, 'The connection closed before the end of the body'))
      if ((declaredBytes ?? 0) > bytesMax) throw tooLarge()
      if (request.destroyed) return incomplete()
      this.#shares.push(this.#payloads.take(holder, PUBLISH_BYTES, fail))
      this.#onEvicted = fail
      if (this.#expectsContinue) this.response.writeContinue()
      request.on('data', append)
      request.once('close', () => request.readableEnded || incomplete())
      request.once('end', () => {
        // The client has already been told that its request failed.
        if (request.socket.writableEnded) return incomplete()
        for (const share of this.#shares) share.pin()
        this.#charge?.pin()
        resolve(buffer.subarray(0, length))
      })
    })
  }

  /** Reserves memory for a publish without a body. Throws OVERLOADED if the tenant has none left. */
  reserve(tenant: string, bytes: number): void {
    this.#shares.push(this.#payloads.take(tenantHolder(tenant), PUBLISH_BYTES + bytes))
    this.#charge?.pin()
  }

  abort(): void {
    this.request.socket.destroy()
  }

  onRelease(callback: () => void): void {
    this.#onRelease.push(callback)
  }

  release(): void {
    this.#charge?.release()
    for (const share of this.#shares.splice(0)) share.release()
    for (const callback of this.#onRelease.splice(0)) callback()
  }
}
