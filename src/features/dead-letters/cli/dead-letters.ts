import type { DeadLetterPage, DeadLetterPath, TypedPath } from '../../../api-client/client.ts'
import { apiRequest } from '../../../command/api-client.ts'
import type { AnyCommand, Finish } from '../../../command/commander.ts'
import {
  examples,
  integerBetween,
  integerFrom,
  type TenantFlags,
  tenantVerbsOf,
  YES,
} from '../../../command/common-options.ts'
import { CHANGE_MS_MAX } from '../../../command/definitions.ts'
import { CommandError, EXIT } from '../../../command/exit.ts'
import { show } from '../../../command/output.ts'
import { confirmLoss } from '../../../command/prompt.ts'
import { formatLine } from '../../../command/table.ts'
import { formatDeadLetterCount } from '../../queues/cli/problems.ts'
import { formatDeadLetters } from './tables.ts'

export interface DeadLetterCommands {
  path: DeadLetterPath
  /** The kind of owner, such as "group". If the owner has no name, all of it, such as "the delayed messages". */
  noun: string
  /** What the dead letters are, such as "the messages that have used up their attempts". */
  what: string
  /** Without `name`, the commands take no name. */
  help: { tenant: string; name?: string }
  /** A name for the examples. */
  example?: string
  /** Throws if the owner does not exist. It is for an owner whose dead letters outlast it, and is called if there are none. */
  checkOwner?(flags: TenantFlags, params: Target['params']): Promise<unknown>
}

/** The dead letters that a command names. */
interface Target {
  path: TypedPath
  params: { tenant: string; name: string }
  label: string
  /** The dead letter to edit, if the command line has one. */
  sequence: number | undefined
}

type ListFlags = TenantFlags & { limit: number; after?: number; payload: boolean }
type EditFlags = TenantFlags & { all?: boolean; yes?: boolean }

/** Adds `dead-letters list`, `retry` and `delete` to a feature's command. */
export function addDeadLetters(feature: AnyCommand, finish: Finish, options: DeadLetterCommands): void {
  const { noun, what, help, example } = options
  const isNamed = help.name !== undefined
  const withExample = (rest: string): string => [example, rest].filter(Boolean).join(' ')
  const usage = `flockmq ${feature.name()} dead-letters`
  const parent = feature
    .command('dead-letters')
    .description(`List, retry or delete ${what}.`)
    .addHelpText(
      'after',
      examples(`${usage} list ${withExample('')}`.trimEnd(), `${usage} retry ${withExample('--all')}`),
    )
  const verbs = tenantVerbsOf(parent, { name: '', ...help }, 'list')
  const add = (verb: string, description: string, ...rests: string[]) =>
    (isNamed ? verbs.addNamed : verbs.add)(verb, description, ...rests.map(withExample)) as ReturnType<typeof verbs.add>
  const addEdit = (verb: string, description: string) =>
    add(verb, description, '17', '--all')
      .argument('[sequence]', 'number of the dead letter, from the list', integerFrom(1))
      .option('--all', `${verb} all dead letters`)
  // The position of an argument depends on whether the command takes a name.
  const targetOf = ({ processedArgs }: AnyCommand, { tenant }: TenantFlags): Target => {
    const [name, sequence] = (isNamed ? processedArgs : ['', ...processedArgs]) as [string, number?]
    return { path: options.path as TypedPath, params: { tenant, name }, label: `${noun} ${name}`.trimEnd(), sequence }
  }

  const listing = add('list', 'List the dead letters, and why each failed.', '', '--limit 1 --json')
    .option('--limit <n>', 'maximum number of dead letters, up to 1000', integerBetween(1, 1000), 20)
    .option('--after <sequence>', 'start after this dead letter', integerFrom(0))
    .option('--no-payload', 'omit the payloads, which need the API role publish')
  listing.action(async () => finish(await list(targetOf(listing, listing.opts()), listing.opts(), options)))
  const retrying = addEdit('retry', 'Retry dead letters.')
  retrying.action(async () => finish(await retry(targetOf(retrying, retrying.opts()), retrying.opts())))
  const deleting = addEdit('delete', 'Delete dead letters. Asks for confirmation with --all.').option(...YES)
  deleting.action(async () => finish(await remove(targetOf(deleting, deleting.opts()), deleting.opts())))
}

/** Returns null for all dead letters. That needs a flag, so that an unset shell variable does not select them. */
function select({ sequence }: Target, { all = false }: EditFlags): string | null {
  if (all === (sequence === undefined)) return all ? null : String(sequence)
  throw new CommandError(EXIT.usage, 'Give either the sequence number of a dead letter, or --all')
}

function fetchPage({ path, params }: Target, flags: ListFlags): Promise<DeadLetterPage> {
  const { limit, after = 0, payload } = flags
  const query = { limit, after: String(after), payload }
  return apiRequest(flags, `GET ${path}`, { to: 'list dead letters', params, query })
}

async function list(target: Target, flags: ListFlags, { checkOwner }: DeadLetterCommands): Promise<number> {
  const page = await fetchPage(target, flags).catch((error: unknown) => {
    if (error instanceof CommandError && error.message.startsWith('Cannot show payloads'))
      error.message += '. Add --no-payload'
    throw error
  })
  if (page.total === 0) await checkOwner?.(flags, target.params)
  return show(flags, page, () => formatDeadLetters(page, Date.now()))
}

async function retry(target: Target, flags: EditFlags): Promise<number> {
  const { path, params, label } = target
  const sequence = select(target, flags)
  const to = 'retry dead letters'
  const result =
    sequence === null
      ? await apiRequest(flags, `POST ${path}/retry`, { to, params, msMax: CHANGE_MS_MAX })
      : await apiRequest(flags, `POST ${path}/{sequence}/retry`, { to, params: { ...params, sequence } })
  const lines = [`retried ${formatDeadLetterCount(result.retried)} of ${label}`, ...result.warnings]
  return show(flags, result, () => lines.map((line) => formatLine(line)).join(''))
}

async function remove(target: Target, flags: EditFlags): Promise<number> {
  const { path, params, label } = target
  const sequence = select(target, flags)
  let upTo: string | undefined
  if (sequence === null && !flags.yes) {
    const { total, purgeMark } = await fetchPage(target, { ...flags, limit: 1, payload: false })
    upTo = purgeMark
    if (total !== 0) await confirmLoss(`This deletes ${formatDeadLetterCount(total)} of ${label}`)
  }
  const to = 'delete dead letters'
  const result =
    sequence === null
      ? await apiRequest(flags, `POST ${path}/purge`, { to, params, query: { upTo }, msMax: CHANGE_MS_MAX })
      : await apiRequest(flags, `DELETE ${path}/{sequence}`, { to, params: { ...params, sequence } })
  return show(flags, result, () => formatLine(`deleted ${formatDeadLetterCount(result.deleted)} of ${label}`))
}
