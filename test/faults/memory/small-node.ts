/** A real node with default settings and little memory, and a second tenant that it must serve throughout. */
import { onTestFinished } from 'vitest'
import * as wire from '../../clients/conformance/wire.ts'
import { Fleet } from '../../support/fleet.ts'
import { MEMORY_PROBE } from '../../support/live-memory.ts'
import { MemoryCgroup } from '../../support/memory-cgroup.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { until } from '../../support/wait.ts'
import { Peer, publishAll, subscribeAll, untilSum } from './peer.ts'

export const MIB = 1024 * 1024

export type Limit = 'a cgroup of 512 MiB' | `a heap of ${number} MiB`

/** `PROGRAM` names the `main.js` of another build. */
export async function startSmall(
  limit: Limit,
  { tls = false, prefix = [] as readonly string[] } = {},
): Promise<NodeProcess> {
  const group = limit === 'a cgroup of 512 MiB' ? new MemoryCgroup(512 * MIB) : null
  const heap = group ? '' : `--max-old-space-size=${/\d+/.exec(limit)}`
  const fleet = new Fleet({
    engine: 'auto',
    env: { NODE_OPTIONS: `${heap} ${MEMORY_PROBE}` },
    prefix: group?.launcher ?? prefix,
    ...(process.env.PROGRAM && { program: process.env.PROGRAM }),
  })
  onTestFinished(async () => {
    await fleet.end()
    await group?.remove()
  })
  if (tls) await fleet.addSecured(1, () => ({ set: ['plugins.auth=none'] }))
  else fleet.add()
  await fleet.startAll()
  await fleet.ready()
  await fleet.gatesOpen()
  return fleet.nodes[0]!
}

/**
 * Runs `work` while a client of another tenant connects, subscribes and gets its own message, again and again. Its last
 * round begins after the work.
 */
export async function whileServingAnother(node: NodeProcess, work: () => Promise<void>): Promise<void> {
  let isDone = false
  const serve = async () => {
    for (let round = 0, isLast = false; !isLast; round++) {
      isLast = isDone
      const peer = await Peer.connect(node, { clientId: 'other', username: 'other/app' })
      await subscribeAll(node, [peer], () => `round/${round}`)
      if (peer.granted[0] !== 1) throw new Error(`The other tenant's subscription got ${peer.granted}`)
      await publishAll(node, peer, [{ topic: `round/${round}`, payload: 'served' }])
      await untilSum(node, [peer], 1, ({ payloads }) => payloads.length)
      peer.send(wire.disconnect())
      await until('the other tenant has left', () => peer.isClosed)
    }
  }
  await Promise.all([work().finally(() => (isDone = true)), serve()])
}
