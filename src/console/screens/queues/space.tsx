import type { VNode } from 'preact'
import { call, useLoad } from '../../api/index.ts'
import { formatBytes, formatDuration } from '../../format.ts'
import { Notice, Text } from '../../ui/index.ts'

const EVERY_MS = 10_000
/** From this time on, the alert `FlockmqDiskFills` fires too. */
const WARNING_SECONDS = 7 * 86_400

/** Shows when disk space will be short, and what is stopped because it is: of one tenant, or of all if `tenant` is null. */
export function SpaceNotice({ tenant }: { tenant: string | null }): VNode | null {
  const load = (signal: AbortSignal) => call('GET /space', { scope: tenant }, signal)
  const { data } = useLoad(JSON.stringify(['space', tenant]), load, { everyMs: EVERY_MS })
  if (!data || data.shortInSeconds === null) return null
  const { shortInSeconds, node, ceilings } = data
  const where = node === null ? '' : ` on ${node}`
  if (shortInSeconds > 0) {
    const title = `Disk space will be short${where} in ${formatDuration(shortInSeconds * 1_000)}.`
    return (
      <Notice {...(shortInSeconds < WARNING_SECONDS && { tone: 'warn' })} title={title}>
        That holds if the data grows as in the last hour. The largest queues and streams then refuse publishers.
      </Notice>
    )
  }
  return (
    <Notice tone={ceilings.length > 0 ? 'bad' : 'warn'} title={`Disk space is short${where}.`}>
      {ceilings.length === 0 && 'Delete data, or enlarge the disk.'}
      {ceilings.map(({ tenant: owner, bytes, largest, remedy }) => (
        <p key={owner}>
          In tenant <Text value={owner} />,{' '}
          {bytes === 0 ? 'all queues and streams' : `queues and streams of ${formatBytes(bytes)} or more`} refuse
          publishers. The largest is the {largest.kind} <Text mono value={largest.name} />, with{' '}
          {formatBytes(largest.bytes)}: <Text value={remedy.replaceAll('`', '')} />
        </p>
      ))}
    </Notice>
  )
}
