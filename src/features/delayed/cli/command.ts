import type { Result } from '../../../api-client/client.ts'
import { apiRequest } from '../../../command/api-client.ts'
import type { Command, Finish, FlagsOf } from '../../../command/commander.ts'
import { examples, integerFrom, type TenantFlags, withTenant } from '../../../command/common-options.ts'
import { CommandError, EXIT } from '../../../command/exit.ts'
import { show } from '../../../command/output.ts'
import { apiList, apiPages } from '../../../command/pages.ts'
import { formatAge, formatBytes, formatPayload, formatTable, payloadOf } from '../../../command/table.ts'
import { topCommand } from '../../../command/top-commands.ts'
import { addDeadLetters } from '../../dead-letters/cli/dead-letters.ts'

type Pending = Result<'GET /tenants/{tenant}/delayed'>['messages'][number]
type Usage = Result<'GET /tenants/{tenant}/delayed-usage'>

const PAGE_MESSAGES = 500
const CANCEL_MS_MAX = 60_000

export function addDelayed(program: Command, finish: Finish) {
  const command = topCommand(program, 'delayed', 'Messages', 50)
    .description('List, show or cancel pending delayed messages.')
    .addHelpText('after', examples('flockmq delayed list', "flockmq pub -t '$delayed/60/lamps/1' -m off -q 1"))
  const subcommand = (name: string, tenantHelp = 'tenant of the messages') =>
    withTenant(command.command(name, { isDefault: name === 'list' }), tenantHelp)
  const listCommand = subcommand('list')
    .description("List pending delayed messages, and show the tenant's usage and limits.")
    .argument('[filter]', 'topic filter, without the $delayed/SECONDS/ prefix', '#')
    .option('--limit <n>', 'maximum number of messages', integerFrom(1), 1000)
    .addHelpText('after', examples('flockmq delayed list', "flockmq delayed list 'lamps/#' --tenant acme --json"))
  listCommand.action(async (filter, flags) => finish(await list(filter, flags)))
  subcommand('show', 'tenant of the message')
    .description('Show a pending delayed message with its payload.')
    .argument('<id>', 'id of the message, from `flockmq delayed list`')
    .addHelpText('after', examples('flockmq delayed show ID', 'flockmq delayed show ID --json'))
    .action(async (id, flags) => finish(await showOne(id, flags)))
  const cancelCommand = subcommand('cancel')
    .description('Cancel pending delayed messages by id, topic or filter.')
    .argument('[id]', 'id of the message, from `flockmq delayed list`')
    .option('-t, --topic <filter>', "cancel all messages for this topic, or for a filter such as 'a/#'")
    .addHelpText('after', examples('flockmq delayed cancel ID', "flockmq delayed cancel --topic 'lamps/#'"))
  cancelCommand.action(async (id, flags) => finish(await cancel(id, flags)))
  addDeadLetters(command, finish, {
    path: '/tenants/{tenant}/delayed-dead-letters',
    noun: 'delayed publishing',
    what: 'the messages that were not published when they were due',
    help: { tenant: 'tenant of the messages' },
  })
  return { list: listCommand, cancel: cancelCommand }
}

async function list(filter: string, flags: FlagsOf<typeof addDelayed, 'list'>): Promise<number> {
  const request = { to: 'list delayed messages', params: { tenant: flags.tenant } }
  const { items: messages, next } = await apiList(
    flags,
    'GET /tenants/{tenant}/delayed',
    { ...request, query: { filter, after: '', limit: PAGE_MESSAGES } },
    { items: 'messages', itemsMax: flags.limit },
  )
  const more = next !== null
  const usage = await apiRequest(flags, 'GET /tenants/{tenant}/delayed-usage', request)
  return show(flags, { messages, more, usage }, () => `${formatList(messages, more)}${formatUsage(usage)}`)
}

async function showOne(id: string, flags: TenantFlags): Promise<number> {
  const message = await apiRequest(flags, 'GET /tenants/{tenant}/delayed/{id}', {
    to: 'show a delayed message',
    params: { tenant: flags.tenant, id },
  })
  const { topic, dueAt, time, clientId = '-', qos, retain, bytes } = message
  show(flags, message, () =>
    formatTable([
      ['id', id],
      ['topic', topic],
      ['due', `${dueAt} (${formatDue(message)})`],
      ['accepted', time],
      ['client', clientId],
      ['delivery', `QoS ${qos}${retain ? ', retain' : ''}`],
      ['size', formatBytes(bytes)],
    ]),
  )
  const newline = Buffer.from('\n')
  if (!flags.json) process.stdout.write(Buffer.concat([newline, formatPayload(payloadOf(message)), newline]))
  return EXIT.ok
}

async function cancel(id: string | undefined, flags: FlagsOf<typeof addDelayed, 'cancel'>): Promise<number> {
  const { tenant, topic } = flags
  if ((id === undefined) === (topic === undefined)) {
    throw new CommandError(
      EXIT.usage,
      "Give either the id of a message, or --topic with a topic or a filter such as 'a/#'",
    )
  }
  const request = { to: 'cancel delayed messages', msMax: CANCEL_MS_MAX }
  let cancelled = 0
  if (id !== undefined) {
    const params = { tenant, id }
    cancelled = (await apiRequest(flags, 'DELETE /tenants/{tenant}/delayed/{id}', { ...request, params })).cancelled
  } else if (topic !== undefined) {
    const query = { filter: topic, after: '', limit: PAGE_MESSAGES }
    const pages = apiPages(flags, 'DELETE /tenants/{tenant}/delayed', { ...request, params: { tenant }, query })
    for await (const page of pages) cancelled += page.cancelled
  }
  return show(
    flags,
    { cancelled },
    () => `cancelled ${cancelled} delayed ${cancelled === 1 ? 'message' : 'messages'}\n`,
  )
}

function formatList(messages: readonly Pending[], more: boolean): string {
  if (messages.length === 0) return 'No delayed messages found.\n'
  const rows = messages.map((message) => {
    const { id, topic, bytes, qos, clientId = '-' } = message
    return [id, formatDue(message), topic, formatBytes(bytes), String(qos), clientId]
  })
  const table = formatTable([['ID', 'DUE', 'TOPIC', 'SIZE', 'QOS', 'CLIENT'], ...rows], new Set(['SIZE', 'QOS']))
  return more ? `${table}More messages may match: raise --limit or narrow the filter\n` : table
}

function formatUsage({ messages, messagesMax, bytes, bytesMax }: Usage): string {
  const limit = (max: number | null, format: (max: number) => string) => (max === null ? '' : ` of ${format(max)}`)
  return `Pending in this tenant: ${messages}${limit(messagesMax, String)} messages, ${formatBytes(bytes)}${limit(bytesMax, formatBytes)}\n`
}

function formatDue({ dueAt }: Pending): string {
  const ms = Date.parse(dueAt) - Date.now()
  return ms < 0 ? `${formatAge(-ms)} ago` : `in ${formatAge(ms)}`
}
