import { apiRequest } from '../../../cli/api-client.ts'
import type { Command, Finish, FlagsOf } from '../../../cli/commander.ts'
import { examples, integerBetween, integerFrom, tenantVerbsOf, YES } from '../../../cli/common-options.ts'
import { CHANGE_MS_MAX } from '../../../cli/definitions.ts'
import { CommandError, EXIT } from '../../../cli/exit.ts'
import { show } from '../../../cli/output.ts'
import { confirmLoss } from '../../../cli/prompt.ts'
import { formatLine } from '../../../cli/table.ts'
import { formatDeadLetterCount } from '../../queues/cli/problems.ts'
import { fetchGroup, HELP } from './requests.ts'
import { formatDeadLetters } from './tables.ts'

type EditFlags = FlagsOf<typeof addDeadLetters, 'delete'>

const PATH = '/tenants/{tenant}/declared-groups/{name}/dead-letters'

export function addDeadLetters(groups: Command, finish: Finish) {
  const parent = groups
    .command('dead-letters')
    .description('List, retry or delete the messages that have used up their attempts.')
    .addHelpText(
      'after',
      examples('flockmq groups dead-letters list workers', 'flockmq groups dead-letters retry workers --all'),
    )
  const { addNamed } = tenantVerbsOf(parent, HELP, 'list')
  const addEdit = (verb: string, description: string) =>
    addNamed(verb, description, 'workers 17', 'workers --all')
      .argument('[sequence]', 'number of the dead letter, from the list', integerFrom(1))
      .option('--all', `${verb} all dead letters of the group`)

  const listCommand = addNamed(
    'list',
    "List a group's dead letters, and why each failed.",
    'workers',
    'workers --limit 1 --json',
  )
    .option('--limit <n>', 'maximum number of dead letters, up to 1000', integerBetween(1, 1000), 20)
    .option('--after <sequence>', 'start after this dead letter', integerFrom(0))
    .option('--no-payload', 'omit the payloads, which need the role publish')
  listCommand.action(async (name, flags) => finish(await list(name, flags)))
  addEdit('retry', 'Return dead letters to the queue, with new attempts.').action(async (name, sequence, flags) =>
    finish(await retry(name, select(sequence, flags), flags)),
  )
  const deleteCommand = addEdit('delete', 'Delete dead letters. Asks for confirmation with --all.').option(...YES)
  deleteCommand.action(async (name, sequence, flags) => finish(await remove(name, select(sequence, flags), flags)))
  return { list: listCommand, delete: deleteCommand }
}

/** Returns null for all dead letters. That needs a flag, so that an unset shell variable does not select them. */
function select(sequence: number | undefined, { all = false }: EditFlags): string | null {
  if (all === (sequence === undefined)) return all ? null : String(sequence)
  throw new CommandError(EXIT.usage, 'Give either the sequence number of a dead letter, or --all')
}

async function list(name: string, flags: FlagsOf<typeof addDeadLetters, 'list'>): Promise<number> {
  const { tenant, limit, after = 0, payload } = flags
  const page = await apiRequest(flags, `GET ${PATH}`, {
    to: 'list dead letters',
    params: { tenant, name },
    query: { limit, after: String(after), payload },
  }).catch((error: unknown) => {
    if (error instanceof CommandError && error.message.startsWith('Cannot show payloads'))
      error.message += '. Add --no-payload'
    throw error
  })
  return show(flags, page, () => formatDeadLetters(page, Date.now()))
}

async function retry(name: string, sequence: string | null, flags: EditFlags): Promise<number> {
  const { tenant } = flags
  const to = 'retry dead letters'
  const result =
    sequence === null
      ? await apiRequest(flags, `POST ${PATH}/retry`, { to, params: { tenant, name }, msMax: CHANGE_MS_MAX })
      : await apiRequest(flags, `POST ${PATH}/{sequence}/retry`, { to, params: { tenant, name, sequence } })
  // A node of an earlier release sends no warnings.
  const { retried, warnings = [] } = result
  const lines = [`returned ${formatDeadLetterCount(retried)} to the queue of group ${name}`, ...warnings]
  return show(flags, result, () => lines.map((line) => formatLine(line)).join(''))
}

async function remove(name: string, sequence: string | null, flags: EditFlags): Promise<number> {
  const { tenant } = flags
  if (sequence === null && !flags.yes) {
    const { queue } = await fetchGroup(name, flags)
    const letters = queue === null ? 'all dead letters' : formatDeadLetterCount(queue.deadLetters)
    if (queue?.deadLetters !== 0) await confirmLoss(`This deletes ${letters} of group ${name}`)
  }
  const to = 'delete dead letters'
  const result =
    sequence === null
      ? await apiRequest(flags, `POST ${PATH}/purge`, { to, params: { tenant, name }, msMax: CHANGE_MS_MAX })
      : await apiRequest(flags, `DELETE ${PATH}/{sequence}`, { to, params: { tenant, name, sequence } })
  return show(flags, result, () => formatLine(`deleted ${formatDeadLetterCount(result.deleted)} of group ${name}`))
}
