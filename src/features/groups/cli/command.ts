import { apiRequest } from '../../../command/api-client.ts'
import { type Command, type Finish, type FlagsOf, Option } from '../../../command/commander.ts'
import {
  examples,
  integerBetween,
  type TenantCommand,
  tenantVerbsOf,
  WATCH,
  YES,
} from '../../../command/common-options.ts'
import {
  CHANGE_MS_MAX,
  type ListFlags,
  listDefinitions,
  PAGE_DEFINITIONS,
  requireChange,
  showDefinition,
  withListOptions,
} from '../../../command/definitions.ts'
import { show } from '../../../command/output.ts'
import { apiList } from '../../../command/pages.ts'
import { confirmLoss } from '../../../command/prompt.ts'
import { formatLine } from '../../../command/table.ts'
import { topCommand } from '../../../command/top-commands.ts'
import { EXACT } from '../../../command/typed-names.ts'
import { GROUP_OPTIONS } from '../../../groups/definition.ts'
import { addDeadLetters } from '../../dead-letters/cli/dead-letters.ts'
import { fetchGroup, HELP } from './requests.ts'
import { formatContents, formatCreated, formatGroup, formatGroups, formatSettings } from './tables.ts'

type SettingFlags = FlagsOf<typeof withSettings>

export function addGroups(program: Command, finish: Finish) {
  const parent = topCommand(program, 'groups', 'Clients', 30)
    .description('Declare shared groups that keep their jobs while no worker runs.')
    .addHelpText(
      'after',
      examples(
        "flockmq groups create workers 'jobs/#'",
        "flockmq sub -t '$share/workers/jobs/#' -q 1",
        'flockmq groups dead-letters list workers',
      ),
    )
  const { add, addNamed } = tenantVerbsOf(parent, HELP, 'list')

  withListOptions(
    add('list', 'List the declared groups with their backlogs.', '--tenant acme', '--all-tenants --watch'),
    'groups',
  ).action(async (flags) => finish(await list(flags)))
  addNamed('show', 'Show a group with its settings, queue and members.', 'workers', 'workers --json')
    .option(...WATCH)
    .action(async (name, flags) => finish(await showDefinition(flags, () => fetchGroup(name, flags), formatGroup)))
  withSettings(
    addNamed(
      'create',
      'Declare a group, which collects matching messages from now on. An existing group keeps its backlog.',
      "workers 'jobs/#'",
      "billing 'meters/+/reading' --order-key level2 --attempts 3 --ack-timeout 2m",
    ),
  )
    .argument('<filter>', 'topic filter of the messages; cannot be changed later')
    .option(...EXACT)
    .action(async (name, filter, flags) => finish(await create(name, filter, flags)))
  withSettings(addNamed('update', "Change a group's settings.", 'workers --window 8', 'workers --max-size 4Gi'))
    .alias('set')
    .action(async (name, flags) => finish(await update(name, flags)))
  const deleteCommand = addNamed(
    'delete',
    'Delete a group. Asks for confirmation if it has messages.',
    'workers',
    'workers --yes',
  ).option(...YES)
  deleteCommand.action(async (name, flags) => finish(await deleteGroup(name, flags)))
  addDeadLetters(parent, finish, {
    path: '/tenants/{tenant}/declared-groups/{name}/dead-letters',
    noun: 'group',
    what: 'the messages that have used up their attempts',
    help: HELP,
    example: 'workers',
  })
  return { delete: deleteCommand }
}

function withSettings(command: TenantCommand<[string]>) {
  const { window, attemptsMax, ackTimeoutSeconds, messagesMax, bytesMax, dropPolicy } = GROUP_OPTIONS
  const help = (text: string, value: number | string | null): string =>
    command.name() === 'create' ? `${text} (default: ${value ?? "the tenant's setting"})` : text
  const integer = <Usage extends string>(
    flags: Usage,
    text: string,
    option: { min: number; max: number; default: number | null },
  ) => new Option(flags, help(text, option.default)).argParser(integerBetween(option.min, option.max))
  return command
    .option(
      '--order-key <order>',
      help('keep messages in order by none, publisher, topic, or a topic level such as level2', null),
    )
    .addOption(integer('--window <n>', 'maximum unacknowledged messages of one worker', window))
    .addOption(
      integer('--attempts <n>', 'failed deliveries that make a message a dead letter; 0 is no limit', attemptsMax),
    )
    .addOption(
      integer(
        '--ack-timeout <seconds>',
        'redeliver an unacknowledged message after this time, such as 2m; 0 is never, or groupSilenceSecondsMax in an ordered group',
        ackTimeoutSeconds,
      ),
    )
    .option(
      '--require-acks',
      help('refuse subscriptions at QoS 0, and send every message at QoS 1', "on, unless the tenant's setting is off"),
    )
    .option('--no-require-acks', 'allow QoS 0, at which a message is deleted as soon as it is sent')
    .option(
      '--dead-letter-pause',
      'after a dead letter, wait for a success or a pause before the next (a new group does)',
    )
    .option('--no-dead-letter-pause', 'make every job that uses up its attempts a dead letter, even in an outage')
    .addOption(integer('--max-messages <n>', 'maximum queued messages; 0 is no limit', messagesMax))
    .addOption(
      integer('--max-size <bytes>', 'maximum size of the queue, such as 1Gi; 0 is no limit', { ...bytesMax, min: 0 }),
    )
    .addOption(
      new Option('--drop-policy <policy>', help('what the full queue does', 'refuse')).choices(dropPolicy.choices),
    )
}

function settingsOf({
  orderKey,
  window,
  attempts,
  ackTimeout,
  requireAcks,
  deadLetterPause,
  maxMessages,
  maxSize,
  dropPolicy,
}: SettingFlags) {
  return {
    orderKey,
    window,
    attemptsMax: attempts,
    ackTimeoutSeconds: ackTimeout,
    requireAcks,
    deadLetterPause,
    messagesMax: maxMessages,
    bytesMax: maxSize,
    dropPolicy,
  }
}

function list(flags: ListFlags): Promise<number> {
  return listDefinitions(
    flags,
    async (scope) => {
      const request = { to: 'list groups', scope, query: { limit: PAGE_DEFINITIONS } }
      const { items } = await apiList(flags, 'GET /declared-groups', request, { items: 'groups' })
      return { groups: items }
    },
    formatGroups,
  )
}

async function create(name: string, filter: string, flags: SettingFlags): Promise<number> {
  const group = await apiRequest(flags, 'POST /tenants/{tenant}/declared-groups', {
    to: 'create a group',
    params: { tenant: flags.tenant },
    body: { name, filter, ...settingsOf(flags) },
    msMax: CHANGE_MS_MAX,
  })
  return show(flags, group, formatCreated)
}

async function update(name: string, flags: SettingFlags): Promise<number> {
  const body = settingsOf(flags)
  requireChange(body, 'a setting such as --window, --attempts or --max-messages')
  const group = await apiRequest(flags, 'PUT /tenants/{tenant}/declared-groups/{name}', {
    to: 'update a group',
    params: { tenant: flags.tenant, name },
    body,
    msMax: CHANGE_MS_MAX,
  })
  return show(flags, group, () =>
    formatLine(`updated group ${name} of tenant ${group.tenant}: ${formatSettings(group)}`),
  )
}

async function deleteGroup(name: string, flags: FlagsOf<typeof addGroups, 'delete'>): Promise<number> {
  const { tenant } = flags
  if (!flags.yes) {
    const group = await fetchGroup(name, flags)
    const isEmpty = group.queue?.messages === 0 && group.queue.deadLetters === 0
    // The node refuses to delete a group that a file defines, so there is nothing to confirm.
    if (!isEmpty && group.declaredBy.length === 0)
      await confirmLoss(`Deleting group ${name} discards ${formatContents(group)}`)
  }
  const deleted = await apiRequest(flags, 'DELETE /tenants/{tenant}/declared-groups/{name}', {
    to: 'delete a group',
    params: { tenant, name },
    msMax: CHANGE_MS_MAX,
  })
  return show(flags, deleted, () => formatLine(`deleted group ${name} of tenant ${tenant}`))
}
