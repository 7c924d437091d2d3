import { expect, test } from 'vitest'
import { REASON } from '../../../../src/mqtt/codec/index.ts'
import { Downloads } from '../../../../src/mqtt/http/downloads.ts'
import type { Exchange } from '../../../../src/mqtt/http/exchange.ts'
import { DeviceHandler, type HandlerDependencies, type Peer } from '../../../../src/mqtt/http/handler.ts'

const DRAINED = { reasonCode: REASON.USE_ANOTHER_SERVER, reason: 'The node is draining' }

test.each([
  ['OPTIONS', {}, null, 200],
  ['OPTIONS', {}, DRAINED, 503],
  ['GET', {}, DRAINED, 503],
  ['OPTIONS', { 'access-control-request-method': 'PUT' }, DRAINED, 200],
])('%s / with %j and the refusal %j gets %i, and is not logged', async (method, headers, refusal, status) => {
  const events = { enabled: () => true, report: () => expect.unreachable() }
  const services = { events, exclusions: { loading: () => {} } } as unknown as HandlerDependencies
  const handler = new DeviceHandler(services, new Downloads(0, { monotonic: () => 0 }), () => refusal)
  const pages: Peer['pages'] = { origins: [], localPagesOnly: false }
  const exchange = { request: { method, url: '/', headers, socket: {} } } as Exchange
  expect(await handler.respond(exchange, { login: { endArrival: () => {} }, pages } as Peer)).toMatchObject({ status })
})
