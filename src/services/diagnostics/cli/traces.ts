import { setTimeout as delay } from 'node:timers/promises'
import type { Result } from '../../../api-client/client.ts'
import { apiRequest } from '../../../cli/api-client.ts'
import type { TenantFlags } from '../../../cli/common-options.ts'
import { CommandError, EXIT } from '../../../cli/exit.ts'
import { show } from '../../../cli/output.ts'
import { formatAge, formatJson, formatLine, formatTable } from '../../../cli/table.ts'
import { markStray } from '../../../model/stray-characters.ts'
import { formatUnreachableNodes } from '../../clients/cli/tables.ts'

type TraceList = Result<'GET /tenants/{tenant}/traces'>
type TracePage = Result<'GET /tenants/{tenant}/traces/{id}'>
type FetchPage = typeof apiRequest<'GET /tenants/{tenant}/traces/{id}'>
type TraceEventOutput = TracePage['events'][number]

/** Interval between polls for new trace events. */
const POLL_MS = 500
const PAGE = 1_000

interface TraceFlags extends TenantFlags {
  topic?: string
  address?: string
  seconds: number
}

/** Starts a trace and prints its events until it finishes. */
export async function trace(client: string | null, flags: TraceFlags): Promise<number> {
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
  const missing = new Set<string>()
  for (let after: string | null = ''; after !== null && !signal.aborted; ) {
    const page: TracePage = await fetchPage(flags, 'GET /tenants/{tenant}/traces/{id}', {
      to: 'read a trace',
      params: { tenant: flags.tenant, id },
      query: { after, limit: PAGE },
    })
    for (const event of page.events) process.stdout.write(flags.json ? formatJson(event) : formatEvent(event))
    if (page.lost > 0) process.stderr.write(`${page.lost} events were dropped: the trace buffer was full\n`)
    process.stderr.write(formatUnreachableNodes(page.silent.filter(({ node }) => !missing.has(node))))
    for (const { node } of page.silent) missing.add(node)
    after = page.next
    if (page.events.length === 0 && after !== null) await delay(POLL_MS)
  }
}

/** Fails if a node did not respond, because the trace may go on there. */
export async function endTrace(id: string, flags: TenantFlags): Promise<number> {
  const { silent } = await apiRequest(flags, 'DELETE /tenants/{tenant}/traces/{id}', {
    to: 'end a trace',
    params: { tenant: flags.tenant, id },
  })
  process.stderr.write(formatUnreachableNodes(silent))
  return silent.length === 0 ? EXIT.ok : EXIT.failed
}

export async function listTraces(flags: TenantFlags): Promise<number> {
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
