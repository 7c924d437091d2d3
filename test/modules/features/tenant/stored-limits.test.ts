import { expect, test } from 'vitest'
import type { TenantSettings } from '../../../../src/plugin/index.ts'
import { Simulation } from '../../../faults/durability/simulation.ts'

const TEXTS = ['a', 'b', 'c', 'd', 'e'].map((letter) => letter.repeat(400))

/** Starts a node with these tenant settings and connects a client to it. */
async function start(settings: Partial<TenantSettings>) {
  const simulation = new Simulation(1, { settings })
  simulation.node.start()
  const client = simulation.talker()
  await client.connect('client')
  return { simulation, client }
}

test('queueBytesMax: an offline session keeps the newest messages that fit', async () => {
  const { simulation, client } = await start({ queueBytesMax: 1_000 })
  const away = simulation.talker()
  await away.connect('away')
  await away.subscribe('t', 1)
  away.drop()
  await simulation.until(() => away.closed)
  for (const text of TEXTS) await client.publish('t', text)
  const back = simulation.talker()
  await back.connect('away')
  await simulation.until(() => back.payloads.includes(TEXTS.at(-1)!))
  expect(back.payloads).toEqual(TEXTS.slice(-2))
})

test('retainBytesMax: a message over the limit is rejected, but a replacement is accepted', async () => {
  const { simulation, client } = await start({ retainBytesMax: 1_000 })
  const codes: (number | undefined)[] = []
  for (const [i, topic] of ['a', 'b', 'c', 'a'].entries()) {
    const fields = { qos: 1, retain: true, dup: false, messageId: 100 + i } as const
    client.send({ cmd: 'publish', topic, payload: TEXTS[i]!, ...fields })
    codes.push((await client.expect('puback')).reasonCode)
  }
  expect(codes).toEqual([0x10, 0x10, 0x97, 0x10])
  const reader = simulation.talker()
  await reader.connect('reader')
  await reader.subscribe('#', 1)
  await simulation.until(() => reader.payloads.length === 2)
  expect(reader.payloads.toSorted()).toEqual([TEXTS[1], TEXTS[3]])
})
