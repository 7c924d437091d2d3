import { expect, test } from 'vitest'
import type { Machine } from './node.ts'
import { CLOSED, connected, ScriptedClient } from './scripted-client.ts'
import { spreadCluster } from './spread-cluster.ts'

const SERVER_BUSY = 0x89

test.each([4, 5] as const)(
  'after a power cut, the first node up closes a subscriber of version %i, which succeeds once a quorum is back',
  async (protocolVersion) => {
    const it = await spreadCluster(protocolVersion)
    const { world, machines } = it
    const [first, second] = machines as [Machine, Machine]
    const publisher = await connected(it, second, { id: 'publisher' })
    await world.resolve(publisher.publish('config', 'retained', { retain: true }))
    for (const machine of machines) it.crash(machine, { powerLoss: true })
    it.start(first)
    await world.run(1_000)

    const early = await connected(it, first, { id: 'device', protocolVersion })
    const { code, tookMs } = await world.resolve(early.subscribe('config'))
    expect(code).toBe(protocolVersion === 5 ? SERVER_BUSY : CLOSED)
    expect(tookMs).toBeGreaterThanOrEqual(1_000)
    expect(tookMs).toBeLessThan(6_000)

    it.start(second)
    const subscribe = async (): Promise<ScriptedClient> => {
      const device = new ScriptedClient(it, first, protocolVersion)
      await device.connect('device')
      const answer = await device.subscribe('config')
      expect([1, SERVER_BUSY, CLOSED]).toContain(answer.code)
      return answer.code === 1 ? device : subscribe()
    }
    const device = await world.resolve(subscribe())
    await world.runUntil(() => device.got.length > 0, 30_000)
    expect(device.got).toEqual(['retained'])
  },
)
