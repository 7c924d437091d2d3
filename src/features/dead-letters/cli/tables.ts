import type { DeadLetterPage } from '../../../api-client/client.ts'
import { formatAge, formatTable } from '../../../command/table.ts'
import { markStray } from '../../../domain/stray-characters.ts'
import { formatPreview } from '../../queues/cli/tables.ts'

/** Shows a group's dead letters with their attempts and worker, and any others with their error. */
export function formatDeadLetters({ deadLetters, next }: DeadLetterPage, nowMs: number): string {
  if (deadLetters.length === 0) return 'No dead letters found.\n'
  const hasErrors = deadLetters.some(({ error }) => error !== undefined)
  const rows = deadLetters.map(({ sequence, time, attempts, reason, client, error = '-', message }) => {
    const start = [String(sequence), `${formatAge(Math.max(0, nowMs - Date.parse(time)))} ago`]
    const content = [message.topic, formatPreview(message)]
    return hasErrors
      ? [...start, reason, ...content, error]
      : [...start, String(attempts), reason, markStray(client), ...content]
  })
  const header = hasErrors
    ? ['SEQUENCE', 'FAILED', 'REASON', 'TOPIC', 'PAYLOAD', 'ERROR']
    : ['SEQUENCE', 'FAILED', 'ATTEMPTS', 'REASON', 'WORKER', 'TOPIC', 'PAYLOAD']
  const table = formatTable([header, ...rows], new Set(['SEQUENCE', 'FAILED', 'ATTEMPTS']))
  return next === null ? table : `${table}More dead letters follow: use --after ${next}\n`
}
