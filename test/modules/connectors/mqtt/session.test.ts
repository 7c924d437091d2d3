/** A bridge's session at the remote broker, and bridges over WebSocket and in a triangle. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { connectAsync } from 'mqtt'
import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { type RestoreFlags, restore } from '../../../../src/features/backup/cli/restore.ts'
import type { Broker } from '../../../../src/index.ts'
import { hasMosquittoBroker } from '../../../clients/libraries/programs.ts'
import { freePorts } from '../../../support/free-ports.ts'
import { until } from '../../../support/wait.ts'
import { Authority } from '../../mqtt/listener/harness.ts'
import { brokerWith, collect, mosquittoWith, scratchDirectory } from './support.ts'

const API = { api: { port: 0 } }
const payloads = (messages: { payload: Buffer | string }[]) => messages.map(({ payload }) => `${payload}`)
const listenOn = (port: number) => ({ mqtt: { listeners: { tcp: { host: '127.0.0.1', port } } } })

async function untilStatus(broker: Broker, name: string, expected: object): Promise<void> {
  const url = `${broker.addresses.api}/api/v1/tenants/default/connectors/${name}`
  await until(async () => expect(await (await fetch(url)).json()).toMatchObject(expected))
}

describe.skipIf(!hasMosquittoBroker)('Mosquitto', () => {
  async function backUp(broker: Broker): Promise<string> {
    const file = join(scratchDirectory(), 'backup')
    writeFileSync(file, Buffer.from(await (await fetch(`${broker.addresses.api}/api/v1/backup`)).arrayBuffer()))
    await broker.stop()
    return file
  }

  async function restoreInto(broker: Broker, file: string, flags: Partial<RestoreFlags>): Promise<string> {
    let output = ''
    const spies = [process.stdout, process.stderr].map((stream) =>
      vi.spyOn(stream, 'write').mockImplementation((text) => Boolean((output += text))),
    )
    await restore(file, { api: broker.addresses.api!, onConflict: 'fail', timeout: 20, ...flags }).finally(() => {
      for (const spy of spies) spy.mockRestore()
    })
    return output
  }

  test('a restored bridge gets the messages that were queued for the original, also after a second restore', async () => {
    const url = await mosquittoWith()
    const client = await connectAsync(url, { reconnectPeriod: 0 })
    onTestFinished(() => client.endAsync(true))
    const bridges = { down: { url, in: [{ filter: 'in/#' }] } }
    const original = await brokerWith(bridges, API)
    await untilStatus(original, 'down', { state: 'connected' })
    const firstFile = await backUp(original)
    await client.publishAsync('in/a', 'first', { qos: 1 })

    const empty = await brokerWith({}, API)
    const atEmpty = await collect(empty, 'in/#')
    await restoreInto(empty, firstFile, { startConnectors: true })
    await until(() => expect(payloads(atEmpty)).toEqual(['first']))
    const secondFile = await backUp(empty)
    await client.publishAsync('in/a', 'second', { qos: 1 })

    // An independent cluster with the same definition has its own session, until the operator says otherwise.
    const configured = await brokerWith(bridges, API)
    const atConfigured = await collect(configured, 'in/#')
    await untilStatus(configured, 'down', { state: 'connected' })
    expect(await restoreInto(configured, secondFile, {})).toContain('restore again with --start-connectors')
    await client.publishAsync('in/a', 'live', { qos: 1 })
    await until(() => expect(payloads(atConfigured)).toEqual(['live']))
    await restoreInto(configured, secondFile, { startConnectors: true })
    await until(() => expect(payloads(atConfigured)).toContain('second'))
    await untilStatus(configured, 'down', { state: 'connected', sessionsLost: 0 })
  })
})

test('a lost remote session is counted, also if the bridge was restarted in between', async () => {
  const [port] = await freePorts(1)
  const first = await brokerWith({}, listenOn(port!))
  const local = await brokerWith({ down: { url: first.url, sessionExpirySeconds: 60, in: [{ filter: 'in/#' }] } }, API)
  const post = (action: string) =>
    fetch(`${local.addresses.api}/api/v1/tenants/default/connectors/down/${action}`, { method: 'POST' })
  const lost = { state: 'connected', sessionsLost: 1, lastError: { message: expect.stringContaining('no longer has') } }
  await untilStatus(local, 'down', { state: 'connected', sessionsLost: 0, lastError: null })
  await first.stop()
  const second = await brokerWith({}, listenOn(port!))
  await untilStatus(local, 'down', lost)
  expect(await (await fetch(`${local.addresses.api}/metrics`)).text()).toMatch(/sessions_lost_total\{.*\} 1$/m)

  await post('pause')
  await untilStatus(local, 'down', { state: 'paused', sessionsLost: 0 })
  await second.stop()
  await brokerWith({}, listenOn(port!))
  await post('resume')
  await untilStatus(local, 'down', lost)
})

test('a wss:// bridge carries messages in both directions, and reconnects when the remote broker closes', async () => {
  const authority = new Authority()
  onTestFinished(() => authority.remove())
  const [port] = await freePorts(1)
  const secure = {
    type: 'wss',
    host: '127.0.0.1',
    port: port!,
    tls: authority.issue('server', '/CN=localhost'),
  } as const
  const tls = { ca: authority.ca.cert, serverName: 'hooks.test' }
  const rules = { out: [{ filter: 'up' }], in: [{ filter: 'down' }] }
  // The keep-alive is too long to be what detects the closed connection.
  const local = await brokerWith({ cloud: { url: `wss://127.0.0.1:${port}`, tls, keepAliveSeconds: 600, ...rules } })
  const atLocal = await collect(local, 'down')
  for (const round of ['1', '2']) {
    const remote = await brokerWith({}, { mqtt: { listeners: { secure } } })
    const atRemote = await collect(remote, 'up')
    await remote.publish('down', round, { qos: 1, retain: true })
    await until(() => expect(payloads(atLocal)).toContain(round))
    await local.publish('up', round, { qos: 1 })
    await until(() => expect(payloads(atRemote)).toContain(round))
    await remote.stop()
  }
})

test("in a triangle of two-way bridges, the publisher's broker delivers three copies and the others two", async () => {
  const ports = await freePorts(3)
  const rules = [{ filter: 't' }]
  const brokers: Broker[] = []
  for (const [i, port] of ports.entries()) {
    const next = { url: `mqtt://127.0.0.1:${ports[(i + 1) % 3]}`, out: rules, in: rules }
    brokers.push(await brokerWith({ next }, { ...API, ...listenOn(port) }))
  }
  const seen = await Promise.all(brokers.map((broker) => collect(broker, 't')))
  for (const broker of brokers) await untilStatus(broker, 'next', { state: 'connected' })
  const copies = (payload: string) => seen.map((messages) => payloads(messages).filter((p) => p === payload).length)
  // A further round of the first message would be ahead of the second on the same path.
  for (const payload of ['first', 'second']) {
    await brokers[0]!.publish('t', payload, { qos: 1 })
    await until(() => expect(copies(payload)).toEqual([3, 2, 2]))
  }
  expect(copies('first')).toEqual([3, 2, 2])
})
