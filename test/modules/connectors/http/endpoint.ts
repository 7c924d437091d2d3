import { once } from 'node:events'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import { createServer as createHttpsServer, type ServerOptions } from 'node:https'
import type { AddressInfo } from 'node:net'
import { text } from 'node:stream/consumers'
import { onTestFinished } from 'vitest'
import type { MessageEnvelope } from '../../../../src/connectors/envelope.ts'

export interface Received extends Pick<IncomingMessage, 'method' | 'url' | 'headers'> {
  body: string
  messages: MessageEnvelope[]
}

/** A status with optional headers, or null to leave the request unanswered. */
export type Respond = (request: Received) => [status: number, headers?: Record<string, string>] | null

/** Starts a local server that records its requests, and the messages of those that it accepted. */
export async function startEndpoint(respond: Respond = () => [204], tls?: ServerOptions) {
  const requests: Received[] = []
  const accepted: MessageEnvelope[] = []
  const handle = async (request: IncomingMessage, response: ServerResponse): Promise<void> => {
    const { method, url, headers } = request
    const body = await text(request).catch(() => null)
    if (body === null) return
    const received = { method, url, headers, body, messages: body === '' ? [] : JSON.parse(body).messages }
    requests.push(received)
    const answer = respond(received)
    if (answer === null) return
    if (answer[0] < 300) accepted.push(...received.messages)
    response.writeHead(answer[0], answer[1]).end()
  }
  const server = tls === undefined ? createServer(handle) : createHttpsServer(tls, handle)
  await once(server.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => server.close().closeAllConnections())
  const url = `${tls === undefined ? 'http' : 'https'}://127.0.0.1:${(server.address() as AddressInfo).port}`
  return { url, requests, accepted }
}
