import type { Result } from '../../../api-client/client.ts'
import { yaml } from '../../../base/io/libraries.ts'
import { formatAge, formatBytes, formatLine, formatTable, formatUnreachableNodes } from '../../../command/table.ts'

export type ConnectorList = Result<'GET /connectors'>
type ConnectorInfo = ConnectorList['connectors'][number]
export type ConnectorDetail = Result<'GET /tenants/{tenant}/connectors/{name}'>

/** Maximum characters of an error in a table cell. `connectors show` prints the whole text. */
const ERROR_CELL_MAX = 60
const SESSIONS_LOST = '(the remote broker discarded the session, with any messages in it)'
const NUMBERS = new Set(['PARTITION', 'BACKLOG', 'OLDEST', 'SENT', 'RECEIVED', 'DEAD LETTERS', 'DROPPED', 'RETRIES'])

/** @param nowMs the current Unix time in ms */
export function formatConnectors({ connectors, silent }: ConnectorList, nowMs: number): string {
  if (connectors.length === 0) return 'No connectors found.\n'
  const header = ['TENANT', 'NAME', 'TYPE', 'STATE', 'NODES', 'BACKLOG', 'OLDEST', 'SENT', 'RECEIVED', 'LAST ERROR']
  const rows = connectors.map(({ tenant, name, type, state, partitions, backlog, sent, received, lastError }) => {
    const nodes = [...new Set(partitions.flatMap(({ node }) => node ?? []))].sort().join(',') || '-'
    const error = formatError(lastError, nowMs)
    const cell = error.length > ERROR_CELL_MAX ? `${error.slice(0, ERROR_CELL_MAX - 3)}...` : error
    return [tenant, name, type, state, nodes, ...backlogCells(backlog), String(sent), String(received), cell]
  })
  const losses = connectors
    .filter(({ sessionsLost }) => sessionsLost > 0)
    .map(({ tenant, name, sessionsLost }) =>
      formatLine(`warning: ${tenant}/${name}: sessions lost: ${sessionsLost} ${SESSIONS_LOST}`),
    )
  const dead = connectors
    .filter(({ storedDeadLetters }) => storedDeadLetters)
    .map((each) => formatLine(`warning: ${each.tenant}/${each.name}: dead letters: ${describeDeadLetters(each)}`))
  return formatTable([header, ...rows], NUMBERS) + [...dead, ...losses].join('') + formatUnreachableNodes(silent)
}

/** @param nowMs the current Unix time in ms */
export function formatConnector(connector: ConnectorDetail, nowMs: number): string {
  const { name, tenant, type, source, version, state, backlog, lastError, partitions, silent } = connector
  const [messages, oldest] = backlogCells(backlog)
  const summary = formatTable([
    ['connector', `${name} (${type}, tenant ${tenant})`],
    ['defined by', `${source === 'config' ? 'a configuration file' : 'the API'}, version ${version}`],
    ['state', state],
    ...(connector.refusal ? [['refused', connector.refusal]] : []),
    [
      'backlog',
      backlog === null ? 'cannot be read; check `flockmq ranges`' : `${messages} (${formatBytes(backlog.bytes)})`,
    ],
    ['oldest', oldest],
    ...(connector.storedDeadLetters ? [['dead letters', describeDeadLetters(connector)]] : []),
    ...(connector.sessionsLost > 0 ? [['sessions lost', `${connector.sessionsLost} ${SESSIONS_LOST}`]] : []),
    ['last error', formatError(lastError, nowMs)],
  ])
  const header = [
    'PARTITION',
    'NODE',
    'STATE',
    'SINCE',
    'BACKLOG',
    'OLDEST',
    'SENT',
    'RECEIVED',
    'DEAD LETTERS',
    'DROPPED',
    'RETRIES',
  ]
  const rows = partitions.map((each) => [
    String(each.partition),
    each.node ?? '-',
    each.state,
    each.since === null ? '-' : formatAge(nowMs - Date.parse(each.since)),
    ...backlogCells(each.backlog),
    ...[each.sent, each.received, each.deadLetters, each.backlog?.dropped ?? '?', each.retries].map(String),
  ])
  const errors = partitions
    .filter((each) => each.lastError !== null && each.lastError.message !== lastError?.message)
    .map((each) => formatLine(`partition ${each.partition} failed ${formatError(each.lastError, nowMs)}`))
  const table = formatTable([header, ...rows], NUMBERS) + errors.join('') + formatUnreachableNodes(silent)
  return `${summary}\n${table}\n${formatDefinition(connector)}`
}

function describeDeadLetters({ tenant, name, storedDeadLetters }: ConnectorInfo): string {
  const scope = tenant === 'default' ? '' : ` --tenant ${tenant}`
  return `${storedDeadLetters} (see \`flockmq connectors dead-letters list ${name}${scope}\`)`
}

/** Formats a connector's definition as YAML, omitting the keys that are not set. */
function formatDefinition({ definition }: ConnectorInfo): string {
  return yaml().stringify(definition, (_key, value) => value ?? undefined, { lineWidth: 0 })
}

function backlogCells(backlog: ConnectorInfo['backlog']): [messages: string, oldest: string] {
  if (backlog === null) return ['?', '?']
  return [String(backlog.messages), backlog.oldestAgeMs === null ? '-' : formatAge(backlog.oldestAgeMs)]
}

function formatError(error: ConnectorInfo['lastError'], nowMs: number): string {
  return error === null ? '-' : `${formatAge(nowMs - Date.parse(error.time))} ago: ${error.message}`
}
