import type { Result } from '../../../api-client/client.ts'
import { apiRequest } from '../../../cli/api-client.ts'
import type { TenantFlags } from '../../../cli/common-options.ts'
import { CommandError, EXIT } from '../../../cli/exit.ts'
import { show } from '../../../cli/output.ts'
import { formatAge, formatBytes, formatJson, formatLine, formatPayload, formatTable } from '../../../cli/table.ts'
import type { QoS } from '../../../model/message.ts'

type Page = Result<'GET /tenants/{tenant}/retained'>
type MessageOutput = Page['messages'][number]

const CLEAR_MS_MAX = 60_000

/** Lists retained messages, sorted by topic. */
export async function listRetained(filter: string, flags: TenantFlags & { limit: number }): Promise<number> {
  const found: MessageOutput[] = []
  let after: string | null = ''
  while (after !== null && found.length < flags.limit) {
    const page: Page = await apiRequest(flags, 'GET /tenants/{tenant}/retained', {
      to: 'list retained messages',
      params: { tenant: flags.tenant },
      query: { filter, after, limit: Math.min(500, flags.limit - found.length) },
    })
    found.push(...page.messages)
    after = page.next
  }
  const list = { messages: found, more: after !== null }
  return show(flags, list, ({ messages, more }) => formatRetained(messages, more, Date.now()))
}

/** Prints the raw payload of one retained message. */
export async function getRetained(topic: string, flags: TenantFlags): Promise<number> {
  const message = await apiRequest(flags, 'GET /tenants/{tenant}/retained/message', {
    to: 'show a retained message',
    params: { tenant: flags.tenant },
    query: { topic },
  })
  if (flags.json) process.stdout.write(formatJson(message, 2))
  else process.stdout.write(Buffer.concat([formatPayload(payloadOf(message)), Buffer.from('\n')]))
  return EXIT.ok
}

export async function setRetained(topic: string, payload: string, flags: TenantFlags & { qos: QoS; expiry?: number }) {
  const { result } = await apiRequest(flags, 'PUT /tenants/{tenant}/retained/message', {
    to: 'retain a message',
    params: { tenant: flags.tenant },
    body: { topic, payload, qos: flags.qos, expirySeconds: flags.expiry },
  })
  return show(flags, { result }, () => formatLine(`${result} ${topic}`))
}

/** Clears retained messages by topic, filter or age. */
export async function clearRetained(filter: string | undefined, flags: TenantFlags & { olderThan?: number }) {
  const cleared = filter === undefined ? await expire(flags) : await clearMatching(filter, flags)
  return show(flags, { cleared }, () => `cleared ${cleared} retained ${cleared === 1 ? 'message' : 'messages'}\n`)
}

async function clearMatching(filter: string, flags: TenantFlags): Promise<number> {
  let cleared = 0
  let after: string | null = ''
  while (after !== null) {
    const page: Result<'DELETE /tenants/{tenant}/retained'> = await apiRequest(
      flags,
      'DELETE /tenants/{tenant}/retained',
      {
        to: 'clear retained messages',
        params: { tenant: flags.tenant },
        query: { filter, after, limit: 500 },
        msMax: CLEAR_MS_MAX,
      },
    )
    cleared += page.cleared
    after = page.next
  }
  return cleared
}

async function expire(flags: TenantFlags & { olderThan?: number }): Promise<number> {
  const { olderThan: olderThanSeconds } = flags
  if (olderThanSeconds === undefined) {
    throw new CommandError(
      EXIT.usage,
      "Nothing selected to clear: give a topic, a filter such as 'a/#', or --older-than SECONDS",
    )
  }
  const { cleared } = await apiRequest(flags, 'POST /tenants/{tenant}/retained/expire', {
    to: 'clear old retained messages',
    params: { tenant: flags.tenant },
    body: { olderThanSeconds },
    msMax: CLEAR_MS_MAX,
  })
  return cleared
}

export function payloadOf({ payload = '', payloadBase64 }: MessageOutput): Buffer {
  return payloadBase64 === undefined ? Buffer.from(payload) : Buffer.from(payloadBase64, 'base64')
}

export function formatRetained(messages: readonly MessageOutput[], more: boolean, nowMs: number): string {
  if (messages.length === 0) return 'No retained messages found.\n'
  const rows = messages.map(({ topic, bytes, qos, time, expirySeconds }) => [
    topic,
    formatBytes(bytes),
    String(qos),
    formatAge(nowMs - Date.parse(time)),
    expirySeconds === undefined ? '-' : `in ${formatAge(expirySeconds * 1000)}`,
  ])
  const table = formatTable([['TOPIC', 'SIZE', 'QOS', 'AGE', 'EXPIRES'], ...rows], new Set(['SIZE', 'QOS']))
  return more ? `${table}More messages exist: raise --limit or narrow the filter\n` : table
}
