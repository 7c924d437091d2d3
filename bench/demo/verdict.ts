import type { BackEndCounts } from '../../src/loadgen/fleet/back-end.ts'
import { formatCount } from '../../src/loadgen/remote/result.ts'

/** Returns the counted results of the demo as text, and its exit code. */
export function verdictOf(
  acknowledged: number,
  { received, lost, duplicated }: Pick<BackEndCounts, 'received' | 'lost' | 'duplicated'>,
): { text: string; exitCode: number } {
  const rows: [string, number, string][] = [
    ['acknowledged', acknowledged, 'messages for which a device got a PUBACK'],
    ['delivered', received, 'distinct messages that reached the back end'],
    ['lost', lost, 'acknowledged, and not delivered in order'],
    ['repeated', duplicated, 'delivered again, which QoS 1 allows after a reconnect'],
  ]
  const lines = rows.map(([name, count, meaning]) => `${name.padEnd(12)} ${formatCount(count).padStart(7)}  ${meaning}`)
  const conclusion = lost === 0 ? 'No acknowledged message was lost.' : 'FAILED: acknowledged messages were lost.'
  return { text: [...lines, '', conclusion].join('\n'), exitCode: lost === 0 ? 0 : 1 }
}
