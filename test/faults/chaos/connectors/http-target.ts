import { once } from 'node:events'
import { createServer, type ServerResponse } from 'node:http'
import type { MessageEnvelope } from '../../../../src/connectors/envelope.ts'
import type { Arrival, Target } from './target.ts'

/**
 * An HTTP endpoint that stores a batch only when it responds. Like a receiver that deduplicates, it trusts the message ids: a
 * second message with a known id counts as a duplicate of the first, so a reused id shows up as a lost message.
 */
export class HttpTarget implements Target {
  readonly type = 'http'
  readonly #host: string
  readonly #port: number
  readonly #byId = new Map<string, Arrival>()
  readonly #arrivals: Arrival[] = []
  /** The requests received while hanging, or null if the endpoint is not hanging. */
  #held: (() => void)[] | null = null
  readonly #server = createServer((request, response) => {
    const chunks: Buffer[] = []
    request.on('data', (chunk: Buffer) => chunks.push(chunk))
    request.on('end', () => {
      const store = () => this.#store(Buffer.concat(chunks), response)
      if (this.#held === null) store()
      else this.#held.push(store)
    })
  })

  constructor(host: string, port: number) {
    this.#host = host
    this.#port = port
  }

  definition(filter: string): Record<string, unknown> {
    return { type: 'http', url: `http://${this.#host}:${this.#port}/ingest`, out: [{ filter }] }
  }

  async take(): Promise<Arrival[]> {
    return this.#arrivals.splice(0)
  }

  async start(): Promise<void> {
    await once(this.#server.listen(this.#port, this.#host), 'listening')
  }

  async stop(): Promise<void> {
    if (!this.#server.listening) return
    this.#server.close().closeAllConnections()
    await once(this.#server, 'close')
  }

  hang(): void {
    this.#held ??= []
  }

  resume(): void {
    const held = this.#held ?? []
    this.#held = null
    for (const store of held) store()
  }

  close(): Promise<void> {
    return this.stop()
  }

  #store(body: Buffer, response: ServerResponse): void {
    if (response.destroyed) return
    const { messages } = JSON.parse(body.toString()) as { messages: MessageEnvelope[] }
    for (const { id, topic, payload } of messages) {
      const arrival = this.#byId.get(id) ?? { topic, payload }
      this.#byId.set(id, arrival)
      this.#arrivals.push(arrival)
    }
    response.writeHead(204).end()
  }
}
