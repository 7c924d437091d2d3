import type { IncomingMessage, ServerResponse } from 'node:http'
import { type FairPool, type Share, tenantHolder } from '../../rpc/access/fair-pool.ts'
import { REASON } from '../codec/index.ts'
import type { Device } from './login.ts'
import { RequestRefused } from './responses.ts'

/** The first buffer for a body. It doubles as bytes arrive, so a declared length alone reserves little. */
const FIRST_BUFFER_BYTES = 4096
/** Estimated memory of a pending request, besides its payload. */
const REQUEST_BYTES = 2048

/** One request and its response, with the payload memory that they hold. */
export class Exchange {
  readonly request: IncomingMessage
  readonly response: ServerResponse
  /** The sender, once the request has logged in. */
  device: Device | null = null
  readonly #expectsContinue: boolean
  readonly #memory: FairPool
  readonly #shares: Share[] = []
  readonly #onRelease: (() => void)[] = []

  constructor(request: IncomingMessage, response: ServerResponse, expectsContinue: boolean, memory: FairPool) {
    this.request = request
    this.response = response
    this.#expectsContinue = expectsContinue
    this.#memory = memory
  }

  /** The length of the request's body, or null if it is chunked. */
  get declaredBytes(): number | null {
    const { headers } = this.request
    return headers['transfer-encoding'] === undefined ? Number(headers['content-length'] ?? 0) : null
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
            this.#shares.push(this.#memory.take(holder, size - buffer.length, fail))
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
      this.#shares.push(this.#memory.take(holder, REQUEST_BYTES, fail))
      if (this.#expectsContinue) this.response.writeContinue()
      request.on('data', append)
      request.once('close', () => request.readableEnded || incomplete())
      request.once('end', () => {
        // The client has already been told that its request failed.
        if (request.socket.writableEnded) return incomplete()
        for (const share of this.#shares) share.pin()
        resolve(buffer.subarray(0, length))
      })
    })
  }

  /** Reserves memory for a publish without a body. Throws OVERLOADED if the tenant has none left. */
  reserve(tenant: string, bytes: number): void {
    this.#shares.push(this.#memory.take(tenantHolder(tenant), REQUEST_BYTES + bytes))
  }

  abort(): void {
    this.request.socket.destroy()
  }

  onRelease(callback: () => void): void {
    this.#onRelease.push(callback)
  }

  release(): void {
    for (const share of this.#shares.splice(0)) share.release()
    for (const callback of this.#onRelease.splice(0)) callback()
  }
}
