import type { MessageOutput } from '../../admin/messages/dto.ts'
import { apiRequest } from '../api-client.ts'
import { type TenantFlags, tenantPath } from '../common-options.ts'
import { CommandError, EXIT } from '../exit.ts'
import { show } from '../output.ts'
import { formatAge, formatBytes, formatJson, formatLine, formatPayload, formatTable } from '../table.ts'

interface Page {
  messages: MessageOutput[]
  next: string | null
}

const CLEAR_MS_MAX = 60_000

/** Lists retained messages, sorted by topic. */
export async function listRetained(filter: string, flags: TenantFlags & { limit: number }): Promise<number> {
  const found: MessageOutput[] = []
  let after: string | null = ''
  while (after !== null && found.length < flags.limit) {
    const limit = String(Math.min(500, flags.limit - found.length))
    const query = new URLSearchParams({ filter, after, limit })
    const request = { to: 'list retained messages', path: `${tenantPath(flags.tenant)}/retained?${query}` }
    const page: Page = await apiRequest(flags, request)
    found.push(...page.messages)
    after = page.next
  }
  const list = { messages: found, more: after !== null }
  return show(flags, list, ({ messages, more }) => formatRetained(messages, more, Date.now()))
}

/** Prints the raw payload of one retained message. */
export async function getRetained(topic: string, flags: TenantFlags): Promise<number> {
  const path = `${tenantPath(flags.tenant)}/retained/message?${new URLSearchParams({ topic })}`
  const message: MessageOutput = await apiRequest(flags, { to: 'show a retained message', path })
  if (flags.json) process.stdout.write(formatJson(message, 2))
  else process.stdout.write(Buffer.concat([formatPayload(payloadOf(message)), Buffer.from('\n')]))
  return EXIT.ok
}

export async function setRetained(
  topic: string,
  payload: string,
  flags: TenantFlags & { qos: number; expiry?: number },
) {
  const { qos, expiry } = flags
  const body = { topic, payload, qos, ...(expiry === undefined ? {} : { expirySeconds: expiry }) }
  const request = {
    to: 'retain a message',
    path: `${tenantPath(flags.tenant)}/retained/message`,
    method: 'PUT',
    body,
  } as const
  const { result } = await apiRequest<{ result: string }>(flags, request)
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
    const path = `${tenantPath(flags.tenant)}/retained?${new URLSearchParams({ filter, after, limit: '500' })}`
    const request = { to: 'clear retained messages', path, method: 'DELETE', msMax: CLEAR_MS_MAX } as const
    const page: { cleared: number; next: string | null } = await apiRequest(flags, request)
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
  const path = `${tenantPath(flags.tenant)}/retained/expire`
  const request = { to: 'clear old retained messages', path, method: 'POST', msMax: CLEAR_MS_MAX } as const
  const { cleared } = await apiRequest<{ cleared: number }>(flags, { ...request, body: { olderThanSeconds } })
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
