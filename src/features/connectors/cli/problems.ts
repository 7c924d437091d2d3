/** Shows the connectors that do not deliver, for `flockmq status` and `queues`. */
import type { Result } from '../../../api-client/client.ts'
import { counted, shortened } from '../../../base/text/phrases.ts'
import { formatLine } from '../../../command/table.ts'
import { isConnectorDown } from '../../../domain/connector-health.ts'

type ConnectorList = Result<'GET /connectors'>
export type ConnectorProblem = Pick<
  ConnectorList['connectors'][number],
  'tenant' | 'name' | 'state' | 'backlog' | 'lastError' | 'refusal'
>

const LISTED_MAX = 20
const ERROR_CHARACTERS_MAX = 200

/** Returns the connectors that are down, with the largest backlog first. */
export function connectorProblems({ connectors }: ConnectorList): ConnectorProblem[] {
  return connectors
    .filter(isConnectorDown)
    .map(({ tenant, name, state, backlog, lastError, refusal }) => ({
      tenant,
      name,
      state,
      backlog,
      lastError,
      refusal,
    }))
    .sort((a, b) => (b.backlog?.messages ?? 0) - (a.backlog?.messages ?? 0))
}

/** Returns one line for each connector, which starts with `prefix`. */
export function formatConnectorProblems(problems: readonly ConnectorProblem[], prefix: string): string {
  const lines = problems.slice(0, LISTED_MAX).map(({ tenant, name, state, backlog, lastError, refusal }) => {
    if (state === 'connected' && refusal)
      return `${name} of tenant ${tenant}: an inbound mapping receives nothing; ${shortened(refusal, ERROR_CHARACTERS_MAX)}`
    const facts = [
      state === 'paused' || state === 'stalled' ? state : `down (${state})`,
      backlog !== null && `${counted(backlog.messages, 'message')} queued`,
      backlog?.dropped && `${backlog.dropped} dropped`,
    ]
    const cause = lastError === null ? '' : `; last error: ${shortened(lastError.message, ERROR_CHARACTERS_MAX)}`
    return `${name} of tenant ${tenant}: ${facts.filter(Boolean).join(', ')}${cause}`
  })
  if (problems.length > LISTED_MAX) lines.push(`and ${problems.length - LISTED_MAX} more: see \`flockmq connectors\``)
  return lines.map((line) => prefix + formatLine(line)).join('')
}
