import { Readable } from 'node:stream'
import type { FastifyReply } from 'fastify'
import { BrokerError } from '../base/errors.ts'
import type { Logger } from '../base/logging.ts'
import { FairPool } from '../rpc/access/fair-pool.ts'
import type { ApiRequest, Download } from './routes.ts'

/** Maximum binary responses in progress on one node. */
const DOWNLOADS_MAX = 8
/** The memory of a download: a page of a backup that is being sent, and the next one. */
const DOWNLOAD_BYTES = 3 * 1024 * 1024
/**
 * A download is aborted after this many ms without progress. Concurrent downloads are limited, so a stalled client
 * would otherwise block others.
 */
const IDLE_MS_MAX = 60_000

/** Sends binary responses, and reads each body only as fast as its client receives it. */
export class Downloads {
  readonly #log: Logger
  readonly #pool = new FairPool({
    capacity: DOWNLOADS_MAX,
    reserve: DOWNLOADS_MAX / 4,
    preemptible: true,
    refusal: `This node's ${DOWNLOADS_MAX} download slots are in use or reserved: retry later`,
  })

  constructor(log: Logger) {
    this.#log = log
  }

  /**
   * Starts to stream a download to the HTTP client. An error before the first chunk is thrown, and becomes an HTTP error
   * response. A later error closes the connection without the final chunk, so that the client cannot mistake the
   * download for a complete one.
   * @param request is charged a download's slot and memory. Null if the route has a limit of its own.
   */
  async serve(
    reply: FastifyReply,
    request: Pick<ApiRequest, 'holder' | 'charge'> | null,
    checkpoint: () => Promise<void>,
    start: () => Download | Promise<Download>,
  ): Promise<void> {
    if (reply.raw.destroyed) throw new BrokerError('CANCELLED', 'Download cancelled: the client disconnected')
    if (request !== null) {
      request.charge.add(DOWNLOAD_BYTES)
      reply.raw.once('close', this.#pool.take(request.holder, 1, () => reply.raw.destroy()).release)
    }
    const { body, filename, headers = {}, type = 'application/octet-stream', close } = await start()
    if (reply.raw.closed) close?.()
    else if (close !== undefined) reply.raw.once('close', close)
    const payload =
      body instanceof Uint8Array
        ? body
        : Readable.from(await this.#begin(body, reply, checkpoint), { objectMode: false })
    reply.raw.setTimeout(IDLE_MS_MAX, () => reply.raw.destroy())
    reply.type(type).headers(headers).header('cache-control', 'no-store')
    if (filename !== undefined) {
      reply.header('content-disposition', `attachment; filename="${filename.replaceAll(/[^\w.-]/g, '_')}"`)
    }
    void reply.send(payload)
  }

  /**
   * Waits for the first chunk of a response body, so that an early failure is thrown before the response starts.
   * Returns an iterable over the whole body, including that chunk.
   */
  async #begin(
    body: AsyncIterable<Uint8Array>,
    reply: FastifyReply,
    checkpoint: () => Promise<void>,
  ): Promise<AsyncIterable<Uint8Array>> {
    const log = this.#log
    const chunks = body[Symbol.asyncIterator]()
    const first = await chunks.next()
    return (async function* () {
      try {
        for (let chunk = first; !chunk.done; chunk = await chunks.next().catch(logFailure)) {
          yield chunk.value
          await checkpoint()
        }
      } finally {
        await chunks.return?.()
      }
    })()

    function logFailure(error: unknown): never {
      // A body fails at its next checkpoint when its client has left, which is no fault of the node.
      if (!reply.raw.destroyed) log.warn({ err: error }, 'HTTP API download failed: closing the connection')
      throw error
    }
  }
}
