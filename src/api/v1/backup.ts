import { type BackupDownloadParts, downloadBackup } from '../../admin/backup/download.ts'
import type { BackupScope } from '../../admin/backup/export.ts'
import { encodePage } from '../../admin/backup/pages.ts'
import { validateTenant } from '../../auth/identity.ts'
import type { TenantId } from '../../base/ids.ts'
import type { ApiRequest, ApiRoute, Schema } from '../index.ts'

const after: Schema = { type: 'string', description: 'The cursor from the previous page. Omit it for the first page.' }
const file: Schema = { description: 'A backup file, for `flockmq restore`.' }
const page: Schema = {
  description:
    'The length of the next cursor as 4 big-endian bytes, that cursor (empty on the last page), and a protobuf message flockmq.backup.v1.RecordBlock.',
}

export function backupRoutes(parts: BackupDownloadParts): ApiRoute[] {
  const common = { method: 'GET', role: 'admin', tag: 'backup' } as const
  const routesUnder = (prefix: string, subject: string): ApiRoute[] => [
    {
      ...common,
      path: `${prefix}/backup`,
      summary: `Download a backup of ${subject} as one file.`,
      result: file,
      download: (request) => {
        const scope = scopeOf(request)
        const time = new Date(parts.clock.now()).toISOString().replaceAll(/[-:]|\.\d+/g, '')
        const filename = `flockmq-${scope.tenant ?? 'cluster'}-${time}.backup`
        return { filename, body: downloadBackup(parts, scope, request.caller.name) }
      },
    },
    {
      ...common,
      path: `${prefix}/backup/pages`,
      summary: `Read one page of a backup of ${subject}. Any node can serve the next page.`,
      query: { after },
      result: page,
      download: async (request) => {
        return { body: encodePage(await parts.pages.page(scopeOf(request), request.query.after ?? null)) }
      },
    },
  ]
  return [...routesUnder('', 'the cluster'), ...routesUnder('/tenants/:tenant', 'one tenant')]
}

function scopeOf({ params: { tenant }, caller }: ApiRequest): BackupScope {
  if (tenant !== undefined) validateTenant(tenant)
  return { tenant: (tenant ?? null) as TenantId | null, withSecrets: caller.tenant === null }
}
