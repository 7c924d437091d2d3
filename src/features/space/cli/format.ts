import type { Result } from '../../../api-client/client.ts'
import { formatAge, formatBytes, formatLine } from '../../../command/table.ts'
import { describeBacklog } from '../../../domain/space-ceiling.ts'

export type Space = Result<'GET /space'>

/** Returns lines that start with `prefix`: when space will be short, and each tenant that is stopped because it is. */
export function formatSpace({ shortInSeconds, node, ceilings }: Space, prefix: string): string {
  if (shortInSeconds === null) return ''
  const where = node === null ? '' : ` on ${node}`
  const time =
    shortInSeconds === 0
      ? `disk space is short${where}: delete data, or enlarge the disk`
      : `disk space will be short${where} in ${formatAge(shortInSeconds * 1_000)}, if the data grows as in the last hour`
  const stopped = ceilings.map(({ tenant, bytes, largest, remedy }) => {
    const which = bytes === 0 ? 'all queues and streams' : `queues and streams of ${formatBytes(bytes)} or more`
    return `in tenant ${tenant}, ${which} refuse publishers. The largest is ${describeBacklog(largest)}, with ${formatBytes(largest.bytes)}: ${remedy}`
  })
  return [time, ...stopped].map((line) => prefix + formatLine(line)).join('')
}
