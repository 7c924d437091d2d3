import { verifyNode } from '../../../src/node/verify.ts'
import type { Machine } from './node.ts'

/**
 * Describes corruption on a node's disk, or a mismatch with the statistics that the node reports. Returns null if there
 * is none.
 */
export function checkDisk({ name, node, process, disk }: Machine): string | null {
  const found: Record<string, number> = {}
  const damages: string[] = []
  verifyNode(process.disk(disk), {
    family: (family, range) => ({
      damage: (key, reason) => {
        const at = key === null ? '' : ` at ${JSON.stringify(Buffer.from(key).toString('latin1'))}`
        damages.push(`${name}: ${range === '' ? family : range}${at}: ${reason}`)
      },
      count: (_tenant, what, by = 1) => {
        found[what] = (found[what] ?? 0) + by
      },
      step: () => {},
    }),
  })
  if (damages.length > 0) return damages[0]!
  const { inbox, dist, retain } = node!.dataPlane.parts
  const { sessions, attached, queuedMessages: queued, queuedBytes } = inbox.stats()
  const { topics: retained, bytes: retainedBytes } = retain.stats()
  const told = { sessions, attached, queued, queuedBytes, routes: dist.stats().routes, retained, retainedBytes }
  for (const [what, count] of Object.entries(told)) {
    if (count !== (found[what] ?? 0)) return `${name}: reports ${count} ${what}, but ${found[what] ?? 0} are stored`
  }
  return null
}
