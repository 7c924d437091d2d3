import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { type AddressInfo, connect, type Socket } from 'node:net'
import { text } from 'node:stream/consumers'
import { connect as connectTls } from 'node:tls'
import { afterAll, describe, expect, onTestFinished, test } from 'vitest'
import { ApiAuthenticator } from '../../../src/api/auth.ts'
import { createServer } from '../../../src/api/server.ts'
import { silentLogger as log } from '../../../src/base/logging.ts'
import { realScheduler } from '../../support/scheduler.ts'
import { until } from '../../support/wait.ts'
import { Authority } from '../mqtt/listener/harness.ts'
import { ManualClock } from '../plugin/helpers.ts'

const authority = new Authority()
afterAll(() => authority.remove())

describe.each(['HTTP', 'HTTPS'])('when the time for the headers is over, with %s', (protocol) => {
  /** Sends `start` on a new connection, lets the timeout expire, and returns all that the server sent. */
  async function responseTo(start: string): Promise<string> {
    const files = protocol === 'HTTPS' ? authority.issue('api', '/CN=api') : null
    const tls = files && { cert: readFileSync(files.cert), key: readFileSync(files.key) }
    const clock = new ManualClock()
    const api = createServer(new ApiAuthenticator([], clock, log), tls, { clock, scheduler: realScheduler(clock), log })
    onTestFinished(() => api.close())
    await api.listen({ host: '127.0.0.1', port: 0 })
    const address = { host: '127.0.0.1', port: (api.server.address() as AddressInfo).port }
    const accepted = once(api.server, tls ? 'secureConnection' : 'connection')
    const client = tls
      ? connectTls({ ...address, ca: readFileSync(authority.ca.cert), checkServerIdentity: () => undefined })
      : connect(address)
    client.write(start)
    const [socket] = (await accepted) as [Socket]
    await until(() => expect(socket.bytesRead).toBe(start.length))
    api.server.headersTimeout = 1
    return await text(client)
  }

  test('an unused connection is closed without a response', async () => {
    expect(await responseTo('')).toBe('')
  })

  test('an incomplete request is rejected', async () => {
    expect(await responseTo('GET /healthz HTTP/1.1\r\n')).toMatch(/^HTTP\/1.1 400 .*sent too slowly/s)
  })
})
