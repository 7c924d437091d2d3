import { apiRequest } from '../../../command/api-client.ts'
import type { Command, Finish } from '../../../command/commander.ts'
import type { TenantFlags } from '../../../command/common-options.ts'
import {
  CHANGE_MS_MAX,
  type ListFlags,
  listDefinitions,
  PAGE_DEFINITIONS,
  requireChange,
  showDefinition,
} from '../../../command/definitions.ts'
import { EXIT } from '../../../command/exit.ts'
import { show, watch } from '../../../command/output.ts'
import { apiList, silentNodesOf } from '../../../command/pages.ts'
import { confirmLoss } from '../../../command/prompt.ts'
import { formatLine } from '../../../command/table.ts'
import { declareStreams, type Flags } from './declaration.ts'
import { purgeStream } from './purge.ts'
import { readStream } from './read.ts'
import {
  formatContents,
  formatReaders,
  formatRetention,
  formatStream,
  formatStreams,
  type StreamDetail,
  type StreamList,
} from './tables.ts'

const PAGE_READERS = 1_000

export function addStreams(program: Command, finish: Finish): void {
  const commands = declareStreams(program)
  commands.list.action(async (flags) => finish(await list(flags)))
  commands.show.action(async (name, flags) =>
    finish(await showDefinition(flags, () => fetchStream(name, flags), formatStream)),
  )
  commands.create.action(async (name, flags) => finish(await create(name, flags)))
  commands.update.action(async (name, flags) => finish(await update(name, flags)))
  commands.read.action(async (name, flags) => finish(await readStream(name, flags)))
  commands.readers.action(async (name, flags) => finish(await listReaders(name, flags)))
  commands.purge.action(async (name, flags) => finish(await purgeStream(name, flags)))
  commands.delete.action(async (name, flags) => finish(await deleteStream(name, flags)))
}

function definitionOf({ filter, retention, maxSize, partitions }: Partial<Flags<'create'>>) {
  return { filters: filter, retentionMs: retention, retentionBytes: maxSize, partitions }
}

function fetchStream(name: string, flags: TenantFlags): Promise<StreamDetail> {
  const params = { tenant: flags.tenant, name }
  return apiRequest(flags, 'GET /tenants/{tenant}/streams/{name}', { to: 'show a stream', params })
}

function list(flags: ListFlags): Promise<number> {
  return listDefinitions(
    flags,
    async (scope) => {
      const request = { to: 'list streams', scope, query: { limit: PAGE_DEFINITIONS } }
      const { items } = await apiList(flags, 'GET /streams', request, { items: 'streams' })
      return { streams: items }
    },
    formatStreams,
  )
}

async function create(name: string, flags: Flags<'create'>): Promise<number> {
  const stream = await apiRequest(flags, 'POST /tenants/{tenant}/streams', {
    to: 'create a stream',
    params: { tenant: flags.tenant },
    body: { ...definitionOf(flags), name, filters: flags.filter },
    msMax: CHANGE_MS_MAX,
  })
  return show(flags, stream, () => formatLine(`created ${describe(stream)}`))
}

async function update(name: string, flags: Flags<'update'>): Promise<number> {
  const body = definitionOf(flags)
  requireChange(body, '--filter, --retention or --max-size')
  const send = (dryRun: boolean) =>
    apiRequest(flags, 'PUT /tenants/{tenant}/streams/{name}', {
      to: 'update a stream',
      params: { tenant: flags.tenant, name },
      query: { dryRun },
      body,
      msMax: CHANGE_MS_MAX,
    })
  if (!flags.yes && (body.retentionMs ?? body.retentionBytes) !== undefined) {
    const planned = await send(true)
    const loss = `the oldest messages of stream ${name}: about ${formatContents(planned.expiring)}`
    if (planned.expiring.messages > 0 && planned.declaredBy.length === 0)
      await confirmLoss(`A retention of ${formatRetention(planned)} deletes ${loss}`)
  }
  const stream = await send(false)
  const loss = stream.expiring.messages === 0 ? '' : `; this deletes about ${formatContents(stream.expiring)}`
  return show(flags, stream, () => formatLine(`updated ${describe(stream)}${loss}`))
}

function describe(stream: StreamList['streams'][number]): string {
  const { name, tenant, filters } = stream
  return `stream ${name} of tenant ${tenant}: it records ${filters.join(' ')} and keeps ${formatRetention(stream)}`
}

async function listReaders(name: string, flags: Flags<'readers'>): Promise<number> {
  const query = async () => {
    const { items, next, pages } = await apiList(
      flags,
      'GET /tenants/{tenant}/streams/{name}/readers',
      {
        to: "list a stream's readers",
        params: { tenant: flags.tenant, name },
        query: { after: '', limit: PAGE_READERS },
      },
      { items: 'readers', itemsMax: flags.limit },
    )
    return { readers: items, more: next !== null, silent: silentNodesOf(pages) }
  }
  await watch(flags, { query, format: formatReaders })
  return EXIT.ok
}

async function deleteStream(name: string, flags: Flags<'delete'>): Promise<number> {
  const { tenant } = flags
  if (!flags.yes) {
    const stream = await fetchStream(name, flags)
    // The node refuses to delete a stream that a file defines, so there is nothing to confirm.
    const isLost = stream.messages !== 0 && stream.declaredBy.length === 0
    if (isLost) await confirmLoss(`Deleting stream ${name} discards ${formatContents(stream)}`)
  }
  const deleted = await apiRequest(flags, 'DELETE /tenants/{tenant}/streams/{name}', {
    to: 'delete a stream',
    params: { tenant, name },
    msMax: CHANGE_MS_MAX,
  })
  return show(flags, deleted, () => formatLine(`deleted stream ${name} of tenant ${tenant}`))
}
