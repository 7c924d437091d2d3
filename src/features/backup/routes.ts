import { downloadRoute, route, type Scope } from '../../api/define-route.ts'
import type { ApiRequest } from '../../api/index.ts'
import { choice, field, object, refine } from '../../api/schema.ts'
import { civilNow, formatCivil } from '../../base/time/civil-time.ts'
import type { TenantId } from '../../domain/ids.ts'
import { type BackupDownloadParts, downloadBackup } from './download.ts'
import type { BackupFreshness } from './freshness.ts'
import { encodePage, ORIGIN_HEADERS } from './pages.ts'
import { BACKUP_STATUS } from './schemas.ts'
import type { BackupScope } from './stage.ts'

const after = field('string', 'The cursor from the previous page. Omit it for the first page.')
const history = choice(['true', 'false'], {
  type: 'string',
  description: 'With false, the backup leaves out the messages of streams.',
})
const usage = choice(['true', 'false'], {
  type: 'string',
  description:
    'Whether to include daily usage, which releases before 0.6.0 cannot read. Default: true for a file, false for pages.',
})
const file = { description: 'A backup file, for `flockmq restore`.' }
const page = {
  description:
    'The length of the next cursor as 4 big-endian bytes, that cursor (empty on the last page), and a protobuf message flockmq.backup.v1.RecordBlock.',
}

export function backupRoutes(parts: BackupDownloadParts) {
  const routesUnder = (prefix: Scope, subject: string) => [
    downloadRoute(`GET ${prefix}/backup`, {
      role: 'admin',
      tag: 'backup',
      summary: `Download a backup of ${subject} as one file.`,
      query: { history, usage },
      result: file,
      download: (request) => {
        const scope = scopeOf(request, request.query.history, request.query.usage !== 'false')
        const time = formatCivil(civilNow(parts.clock)).replaceAll(/[-:]|\.\d+/g, '')
        const filename = `flockmq-${scope.tenant ?? 'cluster'}-${time}.backup`
        return { filename, body: downloadBackup(parts, scope, request.caller.name) }
      },
    }),
    downloadRoute(`GET ${prefix}/backup/pages`, {
      role: 'admin',
      tag: 'backup',
      summary: `Read one page of a backup of ${subject}. Any node can serve the next page.`,
      query: { after, history, usage },
      result: page,
      download: async (request) => {
        const scope = scopeOf(request, request.query.history, request.query.usage === 'true')
        const read = await parts.pages.page(scope, request.query.after ?? null)
        const { id, foundedMs, timeMs } = read.origin!
        const headers = {
          [ORIGIN_HEADERS.id]: id,
          [ORIGIN_HEADERS.foundedMs]: String(foundedMs),
          ...(timeMs !== undefined && { [ORIGIN_HEADERS.timeMs]: String(timeMs) }),
        }
        return { body: encodePage(read), headers }
      },
    }),
  ]
  return [...routesUnder('', 'the cluster'), ...routesUnder('/tenants/{tenant}', 'one tenant')]
}

export function backupTimeRoutes(freshness: BackupFreshness) {
  const requires = { problem: 'Backups are not recorded yet' }
  return [
    route('POST /backup/attempt', {
      role: 'admin',
      requires,
      tag: 'backup',
      summary: 'Record that a scheduled backup of the cluster is starting.',
      result: BACKUP_STATUS,
      handle: () => freshness.recordAttempt().then(() => freshness.status()),
    }),
    route('POST /backup/success', {
      role: 'admin',
      requires,
      tag: 'backup',
      summary: 'Record that a backup of the whole cluster has been stored and verified.',
      body: object({
        cluster: refine(field('string', "The cluster id in the backup's header."), { maxLength: 64 }),
        ageMs: refine(field('number', 'The time since the backup began.'), { minimum: 0 }),
      }),
      result: BACKUP_STATUS,
      handle: ({ body }) => freshness.recordSuccess(body.cluster, body.ageMs).then(() => freshness.status()),
    }),
  ]
}

function scopeOf(
  { params: { tenant }, caller }: ApiRequest<{ tenant: TenantId | undefined }>,
  history: string | undefined,
  withUsage: boolean,
): BackupScope {
  return { tenant: tenant ?? null, withSecrets: caller.tenant === null, withHistory: history !== 'false', withUsage }
}
