import { apiRequest } from '../../../command/api-client.ts'
import { type Command, type Finish, type FlagsOf, Option } from '../../../command/commander.ts'
import { examples, integerBetween, integerFrom, withTenant } from '../../../command/common-options.ts'
import { show } from '../../../command/output.ts'
import { confirmLoss } from '../../../command/prompt.ts'
import { formatLine } from '../../../command/table.ts'
import { topCommand } from '../../../command/top-commands.ts'
import { connectorProblems, formatConnectorProblems } from '../../connectors/cli/problems.ts'
import { formatSpace } from '../../space/cli/format.ts'
import { formatProblems } from './problems.ts'
import { formatMessageCount, formatMessages, formatQueue, formatQueues, type MessagePage } from './tables.ts'

type Flags<Verb extends keyof ReturnType<typeof addQueues>> = FlagsOf<typeof addQueues, Verb>
type QueueFlags = Flags<'show'>

const PURGE_MS_MAX = 60_000
const GROUP = "'$share/workers/jobs/#'"

export function addQueues(program: Command, finish: Finish) {
  const command = topCommand(program, 'queues', 'Clients', 20)
    .description('List, show or purge the queues of sessions and shared groups.')
    .addHelpText('after', examples('flockmq queues', `flockmq queues show ${GROUP}`))
  const kind = (help: string) => new Option('--kind <kind>', help).choices(['session', 'group', 'dead-letters'])
  const ofQueue = (name: string) =>
    withTenant(command.command(name), 'tenant of the queue')
      .argument('<queue>', `client id, or a group such as ${GROUP}`)
      .addOption(kind('needed only for a client id that starts with $share/'))
  const listCommand = withTenant(command.command('list', { isDefault: true }), 'tenant of the queues')
    .description('List the sessions and groups that are furthest behind.')
    .addOption(kind('list only this kind'))
    .addOption(
      new Option('--sort <field>', 'list the highest first')
        .choices(['messages', 'bytes', 'fill', 'age', 'dropped'])
        .default('messages'),
    )
    .option('--limit <n>', 'maximum number of queues, up to 500', integerBetween(1, 500), 20)
    .addHelpText('after', examples('flockmq queues list --sort age', 'flockmq queues list --kind group --json'))
  listCommand.action(async (flags) => finish(await list(flags)))
  const showCommand = ofQueue('show')
    .description("Show a queue, with each member's unacknowledged messages.")
    .addHelpText('after', examples('flockmq queues show billing', `flockmq queues show ${GROUP}`))
  showCommand.action(async (queue, flags) => finish(await showOne(queue, flags)))
  const peekCommand = ofQueue('peek')
    .description('Show the first messages of a queue, without consuming them.')
    .option('--limit <n>', 'maximum number of messages, up to 1000', integerBetween(1, 1000), 10)
    .option('--after <sequence>', 'start after this message', integerFrom(0))
    .option('--no-payload', 'omit the payloads, which need the API role publish')
    .addHelpText('after', examples('flockmq queues peek billing', 'flockmq queues peek billing --limit 1 --json'))
  peekCommand.action(async (queue, flags) => finish(await peek(queue, flags)))
  ofQueue('delete')
    .description('Delete one message, and disconnect a consumer that may hold it.')
    .argument('<sequence>', 'number of the message, from `flockmq queues peek`', integerFrom(1))
    .addHelpText('after', examples('flockmq queues delete billing 17'))
    .action(async (queue, sequence, flags) => finish(await deleteOne(queue, sequence, flags)))
  const purgeCommand = ofQueue('purge')
    .description('Delete all messages, and disconnect the consumers that may hold some.')
    .option('-y, --yes', 'do not ask for confirmation')
    .addHelpText('after', examples('flockmq queues purge billing', `flockmq queues purge ${GROUP} --yes`))
  purgeCommand.action(async (queue, flags) => finish(await purge(queue, flags)))
  return { list: listCommand, show: showCommand, peek: peekCommand, purge: purgeCommand }
}

async function list(flags: Flags<'list'>): Promise<number> {
  const { tenant, kind, sort, limit } = flags
  const request = { to: 'list queues', params: { tenant }, query: { kind, sort, limit } }
  const result = await apiRequest(flags, 'GET /tenants/{tenant}/queues', request)
  const warnings = flags.json ? '' : await fetchWarnings(flags)
  return show(flags, result, () => formatQueues(result, tenant) + warnings)
}

/** Deeper queues can keep one with a problem out of the table, and connectors are not in it. A failed request is left out. */
async function fetchWarnings(flags: Flags<'list'>): Promise<string> {
  const request = { to: 'list queues', scope: flags.tenant }
  const lists = await Promise.allSettled([
    apiRequest(flags, 'GET /queue-problems', request).then((found) => formatProblems(found, 'warning: ')),
    apiRequest(flags, 'GET /connectors', request).then((found) =>
      formatConnectorProblems(connectorProblems(found), 'warning: connector '),
    ),
    apiRequest(flags, 'GET /space', request).then((found) => formatSpace(found, 'note: ')),
  ])
  return lists.map((each) => (each.status === 'fulfilled' ? each.value : '')).join('')
}

function requestFor(to: string, queue: string, { tenant, kind }: QueueFlags) {
  return { to, params: { tenant, queue }, query: { kind } }
}

async function showOne(queue: string, flags: QueueFlags): Promise<number> {
  const result = await apiRequest(
    flags,
    'GET /tenants/{tenant}/queues/{queue}',
    requestFor('show a queue', queue, flags),
  )
  return show(flags, result, () => formatQueue(result, flags.tenant))
}

async function peek(queue: string, flags: Flags<'peek'>): Promise<number> {
  const { kind, limit, after = 0, payload } = flags
  const page: MessagePage = await apiRequest(flags, 'GET /tenants/{tenant}/queues/{queue}/messages', {
    ...requestFor('list queued messages', queue, flags),
    query: { kind, limit, after: String(after), payload },
  })
  return show(flags, page, () => formatMessages(page, Date.now()))
}

async function deleteOne(queue: string, sequence: number, flags: QueueFlags): Promise<number> {
  const result = await apiRequest(flags, 'DELETE /tenants/{tenant}/queues/{queue}/messages/{sequence}', {
    ...requestFor('delete a queued message', queue, flags),
    params: { tenant: flags.tenant, queue, sequence: String(sequence) },
  })
  return show(flags, result, () => formatLine(`deleted message ${sequence} from queue ${queue}`))
}

async function purge(queue: string, flags: Flags<'purge'>): Promise<number> {
  const request = { ...requestFor('purge a queue', queue, flags), msMax: PURGE_MS_MAX }
  let upTo: string | undefined
  if (!flags.yes) {
    const { messages, consumers, stored, purgeMark } = await apiRequest(
      flags,
      'GET /tenants/{tenant}/queues/{queue}',
      request,
    )
    upTo = purgeMark
    const also = consumers === 0 ? '' : ', and disconnects the consumers that hold some'
    if (stored)
      await confirmLoss(`Queue ${queue} has ${formatMessageCount(messages)}. Purging deletes all of them${also}`)
  }
  const result = await apiRequest(flags, 'POST /tenants/{tenant}/queues/{queue}/purge', {
    ...request,
    query: { ...request.query, upTo },
  })
  return show(flags, result, () => formatLine(`purged ${formatMessageCount(result.purged)} from queue ${queue}`))
}
