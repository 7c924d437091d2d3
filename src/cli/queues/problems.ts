/** Shows the queues that need an operator, for `flockmq status`, `queues` and `groups`. */
import type { Result } from '../../api-client/client.ts'
import { markStray } from '../../base/stray-characters.ts'
import { formatAge, formatLine } from '../table.ts'

export type Problems = Result<'GET /queue-problems'>
type Queue = Omit<Problems['queues'][number], 'tenant'>

/** Returns a queue's state as one word, for a table. */
export function formatState({ stuck, refusing, deadLetters }: Queue): string {
  return [stuck && 'stuck', refusing && 'refusing', deadLetters > 0 && 'dead-letters'].filter(Boolean).join(',') || '-'
}

/** Explains a queue's problems. Returns an empty string if it has none. */
export function describeProblems(queue: Queue): string {
  const { stuck, refusing, deadLetters, consumers, messages, oldestAgeSeconds } = queue
  const cause = consumers === 0 ? 'no consumer is connected' : 'no consumer acknowledges'
  return [
    refusing && 'full, refusing publishers',
    stuck && `stuck, ${cause} (${messages} queued, oldest ${formatAge(oldestAgeSeconds! * 1_000)})`,
    deadLetters > 0 && formatDeadLetterCount(deadLetters),
  ]
    .filter(Boolean)
    .join('; ')
}

export function formatDeadLetterCount(count: number): string {
  return `${count} dead ${count === 1 ? 'letter' : 'letters'}`
}

/** Returns one line for each queue, which starts with `prefix`. */
export function formatProblems({ queues, more }: Problems, prefix: string): string {
  const lines = queues.map((queue) => `${markStray(queue.name)} of tenant ${queue.tenant}: ${describeProblems(queue)}`)
  if (more && lines.length > 0) lines.push('further queues may have problems')
  return lines.map((line) => prefix + formatLine(line)).join('')
}
