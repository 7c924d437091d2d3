import { describe, expect, test, vi } from 'vitest'
import { REASON } from '../../../../src/mqtt/codec/index.ts'
import { willOf } from '../session/values.ts'
import { type Client, Harness } from './harness.ts'

/** Creates a client with a will whose reads are paused. */
async function unread(version: 4 | 5 = 5, fields = {}) {
  const harness = await new Harness({ settings: { publishesPerSecondMax: 1 } }).start()
  const client = await harness.connect({ clientId: 'c', will: willOf(), version, ...fields })
  client.send(...Array.from({ length: 200 }, () => client.publishOf('t', 'x')))
  await harness.until(() => client.transport.paused)
  return { harness, client }
}

const disconnect = (client: Client, reasonCode: number = REASON.SUCCESS) =>
  client.send({ type: 'disconnect', reasonCode, properties: {} })

describe('a DISCONNECT that waits unread when the node ends the connection', () => {
  test.each([4, 5] as const)('discards the will when the client reconnects, version %i', async (version) => {
    const { harness, client } = await unread(version)
    disconnect(client)
    await harness.connect({ clientId: 'c' })
    expect(harness.inbox.discarded).toEqual(['c'])
  })

  test('discards the will when the node stops', async () => {
    const { harness, client } = await unread()
    disconnect(client)
    await harness.server.stop()
    expect(harness.inbox.discarded).toEqual(['c'])
  })

  test('discards the will when the connection breaks', async () => {
    const { harness, client } = await unread()
    client.transport.paused = false
    disconnect(client) // It was read, and waits behind the publishes.
    client.transport.close()
    // The session ends after the publishes that were read.
    for (let seconds = 0; harness.server.connections > 0 && seconds < 210; seconds++) await harness.run(1_000)
    expect(harness.inbox.discarded).toEqual(['c'])
  })

  test('keeps the will if its reason code asks for that', async () => {
    const { harness, client } = await unread()
    disconnect(client, REASON.DISCONNECT_WITH_WILL)
    await harness.connect({ clientId: 'c' })
    expect(harness.inbox.discarded).toEqual([])
  })
})

test('the will is published if a paused client has sent no DISCONNECT', async () => {
  const { harness } = await unread()
  await harness.connect({ clientId: 'c' })
  expect([harness.inbox.calls.includes('detach c'), harness.inbox.discarded]).toEqual([true, []])
})
test("the wait for a silent socket does not use up the will's delay of a client that has returned", async () => {
  const will = willOf({ properties: { willDelayInterval: 1 } })
  const { harness, client } = await unread(5, { will, properties: { sessionExpiryInterval: 60 } })
  const detach = vi.spyOn(harness.inbox, 'detach')
  // The peer never answers the FIN.
  vi.spyOn(client.transport, 'end').mockImplementation(() => {})
  const returned = harness.begin({ clientId: 'c' })
  await harness.pass(500)
  expect(detach).not.toHaveBeenCalled()
  await harness.pass(2_000)
  await returned.expect('connack')
  expect(detach).toHaveBeenCalledExactlyOnceWith(expect.objectContaining({ discardWill: false, ageMs: 0 }))
})
