import { apiRequest } from '../../../command/api-client.ts'
import type { Command, Finish, FlagsOf } from '../../../command/commander.ts'
import {
  examples,
  type TenantFlags,
  tenantVerbsOf,
  WATCH,
  withTenant,
  withTenantChoice,
} from '../../../command/common-options.ts'
import { CHANGE_MS_MAX, listDefinitions } from '../../../command/definitions.ts'
import { CommandError, EXIT } from '../../../command/exit.ts'
import { show, type WatchFlags, watch } from '../../../command/output.ts'
import { confirmLoss } from '../../../command/prompt.ts'
import { formatLine } from '../../../command/table.ts'
import { topCommand } from '../../../command/top-commands.ts'
import { KIND_LABELS } from '../../../connectors/kinds.ts'
import { addDeadLetters } from '../../dead-letters/cli/dead-letters.ts'
import { readDefinition } from './file.ts'
import { type ConnectorDetail, type ConnectorList, formatConnector, formatConnectors } from './tables.ts'

/** Without `--tenant` on the command line, the tenant is taken from the `tenant` key in the connector's definition. */
type FileFlags = TenantFlags & { hasTenant: boolean }

const TENANT_HELP = 'tenant of the connector'
const ALL_TENANTS = ['--all-tenants', 'list the connectors of all tenants'] as const
const FILE_HELP = 'definition in YAML or JSON, or - for standard input'

/** Adds the commands that manage connectors. */
export function addConnectors(program: Command, finish: Finish) {
  const parent = withTenant(topCommand(program, 'connectors', 'Messages', 80), TENANT_HELP)
    .description(`List or manage connectors to external systems (${KIND_LABELS}).`)
    .option(...ALL_TENANTS)
    .option(...WATCH)
    .addHelpText(
      'after',
      examples('flockmq connectors', 'flockmq connectors create hook hook.yml', 'flockmq connectors show hook'),
    )
  parent.action(async (flags) => finish(await list(flags)))
  const { add, addNamed } = tenantVerbsOf(parent, { tenant: TENANT_HELP, name: 'connector name' })

  add('list', 'List connectors with their state, backlog and last error.', '--tenant acme', '--all-tenants --watch')
    .option(...ALL_TENANTS)
    .option(...WATCH)
    .action(async (flags) => finish(await list(flags)))
  addNamed(
    'show',
    'Show a connector: its partitions, last error and definition. Secrets are masked.',
    'hook',
    'hook --json',
  )
    .option(...WATCH)
    .action(async (name, flags) => finish(await showConnector(name, flags)))
  addNamed('create', 'Create a connector from a definition.', 'hook hook.yml', 'hook --tenant acme < hook.json')
    .argument('[file]', FILE_HELP, '-')
    .action(async (name, file, _flags, own) => finish(await create(name, file, withTenantChoice(own))))
  addNamed('update', "Replace a connector's definition. The backlog and omitted secrets are kept.", 'hook hook.yml')
    .argument('[file]', FILE_HELP, '-')
    .action(async (name, file, _flags, own) => finish(await update(name, file, withTenantChoice(own))))
  addNamed('pause', 'Disconnect a connector. Outbound messages are still queued.', 'hook').action(async (name, flags) =>
    finish(await setPaused(name, 'pause', flags)),
  )
  addNamed('resume', 'Resume a paused connector.', 'hook').action(async (name, flags) =>
    finish(await setPaused(name, 'resume', flags)),
  )
  const deleteCommand = addNamed(
    'delete',
    'Delete a connector. Asks for confirmation if it has a backlog or dead letters.',
    'hook',
    'hook --yes',
  ).option('--yes', 'discard the backlog and the dead letters without asking')
  deleteCommand.action(async (name, flags) => finish(await deleteConnector(name, flags)))
  addNamed('test', "Check that a connector's external system is reachable. Nothing is stored.", 'hook', 'hook hook.yml')
    .argument('[file]', `${FILE_HELP} (default: the stored definition)`)
    .action(async (name, file, _flags, own) => finish(await test(name, file, withTenantChoice(own))))
  addDeadLetters(parent, finish, {
    path: '/tenants/{tenant}/connectors/{name}/dead-letters',
    noun: 'connector',
    what: 'the messages that a connector could not deliver',
    help: { tenant: TENANT_HELP, name: 'connector name' },
    example: 'hook',
  })
  return { list: parent, delete: deleteCommand }
}

function list(flags: FlagsOf<typeof addConnectors, 'list'>): Promise<number> {
  const query = (scope: string | null) => apiRequest(flags, 'GET /connectors', { to: 'list connectors', scope })
  return listDefinitions(flags, query, (found: ConnectorList) => formatConnectors(found, Date.now()))
}

async function showConnector(name: string, flags: TenantFlags & WatchFlags): Promise<number> {
  await watch(flags, {
    query: () => fetchConnector(name, flags),
    format: (found) => formatConnector(found, Date.now()),
  })
  return EXIT.ok
}

async function create(name: string, file: string, flags: FileFlags): Promise<number> {
  const definition = await readDefinition(file, name)
  const created = await apiRequest(flags, 'POST /tenants/{tenant}/connectors', {
    to: 'create a connector',
    params: { tenant: tenantOf(definition, flags) },
    body: { name, definition },
    msMax: CHANGE_MS_MAX,
  })
  printWarnings(created)
  return showChange(flags, 'created', created)
}

async function update(name: string, file: string, flags: FileFlags): Promise<number> {
  const definition = await readDefinition(file, name)
  const updated = await apiRequest(flags, 'PUT /tenants/{tenant}/connectors/{name}', {
    to: 'update a connector',
    params: { tenant: tenantOf(definition, flags), name },
    body: { definition },
    msMax: CHANGE_MS_MAX,
  })
  printWarnings(updated)
  return showChange(flags, 'updated', updated)
}

function printWarnings({ warnings = [] }: ConnectorDetail & { warnings?: readonly string[] }): void {
  for (const warning of warnings) process.stderr.write(formatLine(`warning: ${warning}`))
}

async function setPaused(name: string, verb: 'pause' | 'resume', flags: TenantFlags): Promise<number> {
  const request = { to: `${verb} a connector`, params: { tenant: flags.tenant, name }, msMax: CHANGE_MS_MAX }
  return showChange(
    flags,
    `${verb}d`,
    await apiRequest(flags, `POST /tenants/{tenant}/connectors/{name}/${verb}`, request),
  )
}

async function deleteConnector(name: string, flags: FlagsOf<typeof addConnectors, 'delete'>): Promise<number> {
  const force = flags.yes === true || (await confirmDiscard(await fetchConnector(name, flags)))
  const deleted = await apiRequest(flags, 'DELETE /tenants/{tenant}/connectors/{name}', {
    to: 'delete a connector',
    params: { tenant: flags.tenant, name },
    query: { force },
    msMax: CHANGE_MS_MAX,
  })
  return show(flags, deleted, ({ tenant, discarded }) => {
    const backlog = discarded === 0 ? '' : ` and discarded ${describeBacklog(discarded)}`
    return formatLine(`deleted connector ${name} of tenant ${tenant}${backlog}`)
  })
}

/**
 * Asks the user to confirm that deleting a connector will discard its queued messages. Returns true if the user agrees,
 * and false if there are no such messages. Throws if the user declines or cannot be asked.
 */
async function confirmDiscard({ name, backlog, storedDeadLetters }: ConnectorDetail): Promise<boolean> {
  const messages = backlog === null || storedDeadLetters === null ? null : backlog.messages + storedDeadLetters
  if (messages === 0) return false
  await confirmLoss(`Deleting connector ${name} discards ${describeBacklog(messages)}`)
  return true
}

function describeBacklog(messages: number | null): string {
  return messages === null
    ? 'a backlog of unknown size'
    : `${messages} undelivered ${messages === 1 ? 'message' : 'messages'}`
}

async function test(name: string, file: string | undefined, flags: FileFlags): Promise<number> {
  const definition = file === undefined ? undefined : await readDefinition(file, name)
  const result = await apiRequest(flags, 'POST /tenants/{tenant}/connectors/{name}/test', {
    to: 'test a connector',
    params: { tenant: tenantOf(definition ?? {}, flags), name },
    body: { definition },
    msMax: CHANGE_MS_MAX,
  })
  const { ok, node, error } = result
  if (!ok && !flags.json) {
    throw new CommandError(
      EXIT.failed,
      formatLine(`The test of connector ${name} failed on node ${node}: ${error}`).trimEnd(),
    )
  }
  show(flags, result, () => formatLine(`connector ${name}: the external system is reachable from node ${node}`))
  return ok ? EXIT.ok : EXIT.failed
}

function fetchConnector(name: string, flags: TenantFlags): Promise<ConnectorDetail> {
  return apiRequest(flags, 'GET /tenants/{tenant}/connectors/{name}', {
    to: 'show a connector',
    params: { tenant: flags.tenant, name },
  })
}

function showChange(flags: TenantFlags, done: string, connector: ConnectorDetail): number {
  return show(flags, connector, ({ name, tenant }) => formatLine(`${done} connector ${name} of tenant ${tenant}`))
}

function tenantOf({ tenant }: Record<string, unknown>, flags: FileFlags): string {
  return flags.hasTenant || tenant === undefined || tenant === null ? flags.tenant : String(tenant)
}
