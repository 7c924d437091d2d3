import { setTimeout as delay } from 'node:timers/promises'
import type { Result } from '../../../api-client/client.ts'
import { apiRequest } from '../../../command/api-client.ts'
import type { Command, Finish, FlagsOf } from '../../../command/commander.ts'
import { examples, integerFrom, type TenantFlags, withTenant } from '../../../command/common-options.ts'
import { CommandError, EXIT } from '../../../command/exit.ts'
import { show } from '../../../command/output.ts'
import { apiPages } from '../../../command/pages.ts'
import { formatAge, formatJson, formatLine, formatTable, formatUnreachableNodes } from '../../../command/table.ts'
import { topCommand } from '../../../command/top-commands.ts'
import { EXACT } from '../../../command/typed-names.ts'
import { markStray } from '../../../domain/stray-characters.ts'

type TraceList = Result<'GET /tenants/{tenant}/traces'>
type TracePage = Result<'GET /tenants/{tenant}/traces/{id}'>
type FetchPage = typeof apiRequest<'GET /tenants/{tenant}/traces/{id}'>
type TraceEventOutput = TracePage['events'][number]

/** Interval between polls for new trace events. */
const POLL_MS = 500
const PAGE = 1_000
const TENANT_HELP = 'tenant of the clients'

export function addTraces(program: Command, finish: Finish) {
  const traceCommand = withTenant(topCommand(program, 'trace', 'Clients', 90), TENANT_HELP)
    .description('Stream the events of a client, topic or address from all nodes, until Ctrl-C.')
    .argument('[client]', 'client id')
    .option('--topic <filter>', 'only events whose topic matches this filter')
    .option('--address <ip>', 'only clients that connect from this IP address')
    .option('--seconds <n>', 'stop after this many seconds', integerFrom(1), 300)
    .option(...EXACT)
    .addHelpText(
      'after',
      examples('flockmq trace meter-17', "flockmq trace --topic 'alarms/#' --seconds 60", 'flockmq trace m1 --json'),
    )
  traceCommand.action(async (client, flags) => finish(await trace(client ?? null, flags)))
  const command = withTenant(topCommand(program, 'traces', 'Clients', 100), TENANT_HELP)
    .description('List, read or delete active and recently finished traces.')
    .addHelpText(
      'after',
      examples('flockmq traces', 'flockmq traces read 4k2p0z81qd7w', 'flockmq traces end 4k2p0z81qd7w'),
    )
    .action(async (flags) => finish(await listTraces(flags)))
  withTenant(command.command('read'), TENANT_HELP)
    .description('Print the events of a trace, and follow it until it finishes or Ctrl-C.')
    .argument('<id>', 'trace')
    .addHelpText('after', examples('flockmq traces read 4k2p0z81qd7w'))
    .action(async (id, flags) => finish(await readTrace(id, flags)))
  withTenant(command.command('end'), TENANT_HELP)
    .description('Stop a trace and discard its events.')
    .argument('<id>', 'trace')
    .addHelpText('after', examples('flockmq traces end 4k2p0z81qd7w'))
    .action(async (id, flags) => finish(await endTrace(id, flags)))
  return traceCommand
}

/** Starts a trace and prints its events until it finishes. */
async function trace(client: string | null, flags: FlagsOf<typeof addTraces>): Promise<number> {
  const { topic, address, seconds } = flags
  const selector = { ...(client !== null && { client }), ...(topic && { topic }), ...(address && { address }) }
  if (Object.keys(selector).length === 0)
    throw new CommandError(EXIT.usage, 'Nothing to trace: give CLIENT, --topic or --address')
  const id = await interruptible(async (signal) => {
    const started = await apiRequest(flags, 'POST /tenants/{tenant}/traces', {
      to: 'start a trace',
      params: { tenant: flags.tenant },
      body: { ...selector, seconds },
    })
    await printEvents(started.id, flags, signal, apiRequest)
    return started.id
  })
  await endTrace(id, flags)
  return EXIT.ok
}

/**
 * Prints the events of a trace until it finishes, the user interrupts it, or standard output is closed.
 *
 * @param fetchPage fetches one page of events
 */
export async function readTrace(id: string, flags: TenantFlags, fetchPage: FetchPage = apiRequest): Promise<number> {
  await interruptible((signal) => printEvents(id, flags, signal, fetchPage))
  return EXIT.ok
}

/**
 * Runs a task during which a signal or a closed standard output aborts the task instead of ending the process, so that
 * the caller can still delete its trace. An active trace costs CPU on every node.
 */
async function interruptible<T>(task: (signal: AbortSignal) => Promise<T>): Promise<T> {
  const controller = new AbortController()
  const interrupt = () => controller.abort()
  for (const signal of ['SIGINT', 'SIGTERM'] as const) process.once(signal, interrupt)
  process.stdout.removeAllListeners('error').on('error', interrupt)
  try {
    return await task(controller.signal)
  } finally {
    for (const signal of ['SIGINT', 'SIGTERM'] as const) process.off(signal, interrupt)
  }
}

async function printEvents(id: string, flags: TenantFlags, signal: AbortSignal, fetchPage: FetchPage): Promise<void> {
  if (signal.aborted) return
  const missing = new Set<string>()
  const request = { to: 'read a trace', params: { tenant: flags.tenant, id }, query: { after: '', limit: PAGE } }
  for await (const page of apiPages(flags, 'GET /tenants/{tenant}/traces/{id}', request, { send: fetchPage })) {
    for (const event of page.events) process.stdout.write(flags.json ? formatJson(event) : formatEvent(event))
    if (page.lost > 0) process.stderr.write(`${page.lost} events were dropped: the trace buffer was full\n`)
    process.stderr.write(formatUnreachableNodes(page.silent.filter(({ node }) => !missing.has(node))))
    for (const { node } of page.silent) missing.add(node)
    if (page.events.length === 0 && page.next !== null) await delay(POLL_MS)
    if (signal.aborted) break
  }
}

/** Fails if a node did not respond, because the trace may go on there. */
async function endTrace(id: string, flags: TenantFlags): Promise<number> {
  const { silent } = await apiRequest(flags, 'DELETE /tenants/{tenant}/traces/{id}', {
    to: 'end a trace',
    params: { tenant: flags.tenant, id },
  })
  process.stderr.write(formatUnreachableNodes(silent))
  return silent.length === 0 ? EXIT.ok : EXIT.failed
}

async function listTraces(flags: TenantFlags): Promise<number> {
  const list = await apiRequest(flags, 'GET /tenants/{tenant}/traces', {
    to: 'list traces',
    params: { tenant: flags.tenant },
  })
  return show(flags, list, (found) => formatTraces(found, Date.now()))
}

/**
 * Formats the table of traces.
 * @param nowMs the current Unix time in ms
 */
export function formatTraces({ traces, silent }: TraceList, nowMs: number): string {
  const rows = traces.map(({ id, client, topic, address, until }) => {
    const leftMs = Date.parse(until) - nowMs
    return [
      id,
      markStray(client ?? '-'),
      markStray(topic ?? '-'),
      address ?? '-',
      leftMs > 0 ? `in ${formatAge(leftMs)}` : 'finished',
    ]
  })
  const table = formatTable([['TRACE', 'CLIENT', 'TOPIC', 'ADDRESS', 'ENDS'], ...rows])
  return `${rows.length === 0 ? 'There are no traces.\n' : table}${formatUnreachableNodes(silent)}`
}

export function formatEvent({ time, node, type, clientId, reasonCode, detail }: TraceEventOutput): string {
  const more = Object.entries(detail).filter(([, value]) => value !== '')
  const words = more.map(([name, value]) => `${name}=${typeof value === 'string' ? JSON.stringify(value) : value}`)
  const code = reasonCode === 0 ? '' : ` 0x${reasonCode.toString(16).padStart(2, '0')}`
  return formatLine([time, node, clientId, `${type}${code}`, words.join(' ')].join('  ').trimEnd())
}
