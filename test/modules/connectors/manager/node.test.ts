import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { connectAsync } from 'mqtt'
import { expect, onTestFinished, test } from 'vitest'
import { startBroker } from '../../../../src/index.ts'
import { freePorts } from '../../../support/free-ports.ts'
import { until } from '../../../support/wait.ts'

test('a configured connector queues the first message, and keeps it when it is removed from the configuration', async () => {
  let isUp = false
  const bodies: string[] = []
  const server = createServer(async (request, response) => {
    const body = await text(request)
    if (isUp) bodies.push(body)
    response.writeHead(isUp ? 204 : 503).end()
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  const data = mkdtempSync(join(tmpdir(), 'flockmq-connectors-'))
  onTestFinished(() => {
    server.close().closeAllConnections()
    rmSync(data, { recursive: true })
  })
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}/`
  const common = { node: { data }, log: { level: 'error' } } as const
  const [port] = await freePorts(1)
  const starting = startBroker({
    ...common,
    mqtt: { listeners: { tcp: { port } } },
    connectors: { hook: { type: 'http', url, out: [{ filter: 'alarms/#' }] } },
  })
  // A device connects as soon as the port is open, without waiting for the start to finish.
  const connect = () => connectAsync(`mqtt://127.0.0.1:${port}`, { reconnectPeriod: 0 }, false)
  const device = await until(connect)
  await device.publishAsync('alarms/fire', 'now', { qos: 1 })
  await device.endAsync()
  await (await starting).stop()

  isUp = true
  const second = await startBroker(common)
  onTestFinished(() => second.stop())
  await until(() => expect(bodies).toEqual([expect.stringContaining('alarms/fire')]))
})
