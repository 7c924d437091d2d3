import type { Result } from '../../../api-client/client.ts'
import { apiRequest } from '../../../command/api-client.ts'
import type { Command, Finish, FlagsOf } from '../../../command/commander.ts'
import { examples, integerFrom, parseQos, type TenantFlags, withTenant } from '../../../command/common-options.ts'
import { CommandError, EXIT } from '../../../command/exit.ts'
import { show } from '../../../command/output.ts'
import { apiList, apiPages } from '../../../command/pages.ts'
import {
  formatAge,
  formatBytes,
  formatJson,
  formatLine,
  formatPayload,
  formatTable,
  payloadOf,
} from '../../../command/table.ts'
import { topCommand } from '../../../command/top-commands.ts'

type MessageOutput = Result<'GET /tenants/{tenant}/retained'>['messages'][number]

const PAGE_MESSAGES = 500
const CLEAR_MS_MAX = 60_000

export function addRetained(program: Command, finish: Finish) {
  const command = withTenant(topCommand(program, 'retained', 'Messages', 40), 'tenant of the messages')
    .description('List, show, set or clear retained messages.')
    .argument('[filter]', 'topic filter', '#')
    .option('--limit <n>', 'maximum number of messages', integerFrom(1), 1000)
    .addHelpText(
      'after',
      examples(
        'flockmq retained',
        "flockmq retained 'sensors/#' --json",
        'flockmq retained get sensors/kitchen',
        'flockmq retained set sensors/kitchen 21.5 --expiry 3600',
        "flockmq retained clear 'sensors/#'",
        'flockmq retained clear --older-than 86400 --tenant acme',
      ),
    )
  command.action(async (filter, flags) => finish(await listRetained(filter, flags)))
  withTenant(command.command('get'), 'tenant of the messages')
    .description('Print the payload of a retained message.')
    .argument('<topic>')
    .addHelpText(
      'after',
      examples('flockmq retained get sensors/kitchen', 'flockmq retained get sensors/kitchen --json'),
    )
    .action(async (topic, flags) => finish(await getRetained(topic, flags)))
  const set = withTenant(command.command('set'), 'tenant of the messages')
    .description('Store a retained message without delivering it to current subscribers.')
    .argument('<topic>')
    .argument('<text>', 'message payload')
    .option('-q, --qos <level>', 'QoS of the retained message: 0, 1 or 2', parseQos, 1)
    .option('--expiry <seconds>', 'message expiry interval', integerFrom(1))
    .addHelpText('after', examples('flockmq retained set sensors/kitchen 21.5 --expiry 3600'))
  set.action(async (topic, text, flags) => finish(await setRetained(topic, text, flags)))
  const clear = withTenant(command.command('clear'), 'tenant of the messages')
    .description('Delete retained messages by topic, filter or age.')
    .argument('[filter]', "a topic, or a filter such as 'a/#'")
    .option('--older-than <seconds>', 'delete all messages older than this, instead of using a filter', integerFrom(0))
    .addHelpText('after', examples("flockmq retained clear 'sensors/#'", 'flockmq retained clear --older-than 86400'))
  clear.action(async (filter, flags) => finish(await clearRetained(filter, flags)))
  return { list: command, set, clear }
}

/** Lists retained messages, sorted by topic. */
async function listRetained(filter: string, flags: FlagsOf<typeof addRetained, 'list'>): Promise<number> {
  const { items, next } = await apiList(
    flags,
    'GET /tenants/{tenant}/retained',
    {
      to: 'list retained messages',
      params: { tenant: flags.tenant },
      query: { filter, after: '', limit: PAGE_MESSAGES },
    },
    { items: 'messages', itemsMax: flags.limit },
  )
  const list = { messages: items, more: next !== null }
  return show(flags, list, ({ messages, more }) => formatRetained(messages, more, Date.now()))
}

/** Prints the raw payload of one retained message. */
async function getRetained(topic: string, flags: TenantFlags): Promise<number> {
  const message = await apiRequest(flags, 'GET /tenants/{tenant}/retained/message', {
    to: 'show a retained message',
    params: { tenant: flags.tenant },
    query: { topic },
  })
  if (flags.json) process.stdout.write(formatJson(message, 2))
  else process.stdout.write(Buffer.concat([formatPayload(payloadOf(message)), Buffer.from('\n')]))
  return EXIT.ok
}

async function setRetained(topic: string, payload: string, flags: FlagsOf<typeof addRetained, 'set'>) {
  const { result } = await apiRequest(flags, 'PUT /tenants/{tenant}/retained/message', {
    to: 'retain a message',
    params: { tenant: flags.tenant },
    body: { topic, payload, qos: flags.qos, expirySeconds: flags.expiry },
  })
  return show(flags, { result }, () => formatLine(`${result} ${topic}`))
}

/** Clears retained messages by topic, filter or age. */
async function clearRetained(filter: string | undefined, flags: FlagsOf<typeof addRetained, 'clear'>) {
  const cleared = filter === undefined ? await expire(flags) : await clearMatching(filter, flags)
  return show(flags, { cleared }, () => `cleared ${cleared} retained ${cleared === 1 ? 'message' : 'messages'}\n`)
}

async function clearMatching(filter: string, flags: TenantFlags): Promise<number> {
  let cleared = 0
  const pages = apiPages(flags, 'DELETE /tenants/{tenant}/retained', {
    to: 'clear retained messages',
    params: { tenant: flags.tenant },
    query: { filter, after: '', limit: PAGE_MESSAGES },
    msMax: CLEAR_MS_MAX,
  })
  for await (const page of pages) cleared += page.cleared
  return cleared
}

async function expire(flags: FlagsOf<typeof addRetained, 'clear'>): Promise<number> {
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
