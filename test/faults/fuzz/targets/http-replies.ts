import { once } from 'node:events'
import { request } from 'node:https'
import { readCheck, readConnectResponse } from '../../../../src/auth/http/response.ts'
import { KeySet } from '../../../../src/auth/jwt/keys.ts'
import { BrokerError, errorMessage } from '../../../../src/base/errors.ts'
import { createAgent } from '../../../../src/base/net/http-agent.ts'
import { HttpClient, type HttpClientResponse } from '../../../../src/base/net/http-client.ts'
import { InvalidPluginResponse } from '../../../../src/base/net/invalid-response.ts'
import { systemClock } from '../../../../src/base/time/clock.ts'
import type { AuthRequest } from '../../../../src/plugin/contract.ts'
import type { FuzzTarget } from '../fuzz.ts'
import { replay, withServer } from '../mock-server.ts'

const DEADLINE_MS = 600_000
const LOGIN = JSON.stringify({
  result: 'accepted',
  tenant: 'acme',
  user: 'alice',
  attributes: { site: 'a' },
  expiresInSeconds: 60,
  permissions: { publish: ['a/#'], subscribe: ['b/+'] },
})
const KEYS = JSON.stringify({ keys: [{ kty: 'OKP', crv: 'Ed25519', kid: 'k', x: 'A'.repeat(43) }] })
const SAMPLES = [
  ...[LOGIN, KEYS, '{"allowed":true}'].map((body) => `HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n${body}`),
  'HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2;a=b\r\n{}\r\n0\r\nA: b\r\n\r\n',
  'HTTP/1.1 429 Slow\r\nRetry-After: Wed, 21 Oct 2026 07:28:00 GMT\r\nKeep-Alive: timeout=5\r\nContent-Length: 2\r\n\r\nno',
  'HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: other\r\n\r\n',
  'HTTP/1.1 302 Found\r\nLocation: /other\r\nContent-Encoding: gzip\r\nContent-Length: 0\r\n\r\n',
  'HTTP/1.1 200 Tunnel established\r\nVia: proxy\r\n\r\n',
]

export async function callAt(port: number): Promise<HttpClientResponse> {
  const limits = { deadlineMs: DEADLINE_MS, connectionsMax: 1, responseBytesMax: 65_536 }
  const client = new HttpClient({ clock: systemClock, url: `http://127.0.0.1:${port}/`, ...limits })
  return await client.call('{}').finally(() => client.close())
}

/** Sends a request through a proxy at the port. */
export async function tunnelAt(port: number): Promise<void> {
  const agent = createAgent(true, {
    tunnel: { proxy: new URL(`http://127.0.0.1:${port}`), headers: {} },
    maxSockets: 1,
  })
  const options = { protocol: 'https:', host: '127.0.0.1', port, agent, failed: AbortSignal.timeout(DEADLINE_MS) }
  const sent = request(options).on('error', () => {})
  await once(sent.end(), 'response').finally(() => agent.destroy())
}

function rejected(cause: unknown): never {
  throw new BrokerError('UNAVAILABLE', errorMessage(cause), { cause })
}

async function use(response: HttpClientResponse): Promise<unknown> {
  const { outcome, body } = response
  if (outcome !== 'ok') return response
  if (body.includes('allowed')) return readCheck(response)
  if (!body.includes('keys')) return readConnectResponse(response, { clientId: 'c' } as AuthRequest, 0, null)
  const find = async (): Promise<unknown> => new KeySet(JSON.parse(body), true).keysFor({ alg: 'EdDSA' })
  return await find().catch(rejected)
}

/** What a webhook, a JWKS endpoint, InfluxDB, the endpoint of a connector or a proxy sends. They share one client. */
export const target: FuzzTarget = {
  samples: () => SAMPLES.map((text) => Buffer.from(text)),
  run: (input) =>
    withServer(replay(input), async (port) => {
      if (input.includes('Tunnel')) return await tunnelAt(port).catch(rejected)
      return await callAt(port)
        .then(use)
        .catch((error) => (error instanceof InvalidPluginResponse ? rejected(error) : Promise.reject(error)))
    }),
}
