import { connectAsync } from 'mqtt'
import { beforeAll, expect, test } from 'vitest'
import { builtMain } from '../../support/build.ts'
import { using } from '../../support/fleet.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { until } from '../../support/wait.ts'

beforeAll(async () => {
  await builtMain()
})

/** Every node exceeds this limit, because it counts the memory that the module below allocates. */
const LIMIT = ['--set', 'mqtt.limits.processBytesMax=64MiB']
const BALLAST = { preload: 'globalThis.ballast = Buffer.alloc(2 ** 26, 1)' }
const REASON = {
  part: 'memory',
  message: 'The node refuses new connections: its memory is above mqtt.limits.processBytesMax',
}

async function expectReadiness(node: NodeProcess, status: number): Promise<void> {
  const read = async () => {
    const response = await fetch(`${node.api}/readyz`)
    return { status: response.status, ...((await response.json()) as object) }
  }
  const expected = { status, degraded: status === 200, reasons: expect.arrayContaining([REASON]) }
  await until(async () => expect(await read()).toMatchObject(expected))
}

test('a node without memory is degraded, and is not ready once another node accepts clients', async () => {
  await using(async (fleet) => {
    const first = fleet.add(LIMIT, BALLAST)
    await first.start()
    await expectReadiness(first, 200)
    const connecting = connectAsync(`mqtt://${first.listener('tcp')}`, { protocolVersion: 5, reconnectPeriod: 0 })
    await expect(connecting).rejects.toMatchObject({ code: 0x89 })

    // This node refuses clients in its workers.
    const second = fleet.add(
      [...LIMIT, '--seed', first.address, '--set', 'node.workers=2', '--set', 'store.engine=lmdb'],
      BALLAST,
    )
    await second.start()
    await expectReadiness(second, 200)
    await expectReadiness(first, 200)

    await fleet.add(['--seed', first.address]).start()
    await expectReadiness(first, 503)
    await expectReadiness(second, 503)
  })
})
