import { downloadRoute, type QueryOf, route } from '../../api/define-route.ts'
import { RECORD_PAGE } from '../../api/paging.ts'
import type { Download } from '../../api/routes.ts'
import { BrokerError } from '../../base/errors.ts'
import { isTenantName } from '../../domain/ids.ts'
import { PAGE_DEFAULT } from '../../mqtt/paging.ts'
import type { UsageReader } from './reader.ts'
import { UsageReport } from './report.ts'
import { OF_ALL, ROWS, SPAN } from './schemas.ts'

const CSV = { description: 'CSV in UTF-8, with a header and all selected rows.' }
const COMMON = {
  role: 'read',
  tag: 'tenants',
  requires: { problem: 'Usage is not recorded yet' },
} as const

interface UsageRequest {
  params: { tenant?: string }
  query: QueryOf<typeof OF_ALL & typeof RECORD_PAGE>
  checkpoint(): Promise<void>
}

export function usageRoutes(reader: UsageReader) {
  const reportOf = ({ params, query: { tenant = params.tenant, from, to }, checkpoint }: UsageRequest): UsageReport => {
    if (tenant !== undefined && !isTenantName(tenant))
      throw new BrokerError('INVALID_ARGUMENT', '"tenant" must have 1 to 64 letters, digits and _ . : @ -')
    return new UsageReport(reader, { tenant, from, to, withDeleted: params.tenant === undefined, checkpoint })
  }
  const handle = async (request: UsageRequest) => {
    const report = reportOf(request)
    const { days, next } = await report.page(request.query.after, request.query.limit ?? PAGE_DEFAULT)
    return { days, next, from: report.from, to: report.to }
  }
  const download = (request: UsageRequest): Download => {
    const report = reportOf(request)
    return { body: report.csv(), type: 'text/csv; charset=utf-8', filename: `usage-${report.from}-${report.to}.csv` }
  }
  return [
    route('GET /usage', {
      ...COMMON,
      summary: 'List the usage of all tenants, including deleted ones, by tenant and day.',
      query: { ...OF_ALL, ...RECORD_PAGE },
      result: ROWS,
      handle,
    }),
    downloadRoute('GET /usage.csv', {
      ...COMMON,
      summary: 'Download the daily usage of all tenants, including deleted ones, as CSV.',
      query: OF_ALL,
      result: CSV,
      download,
    }),
    route('GET /tenants/{tenant}/usage', {
      ...COMMON,
      summary: "List a tenant's usage by day.",
      query: { ...SPAN, ...RECORD_PAGE },
      result: ROWS,
      handle,
    }),
    downloadRoute('GET /tenants/{tenant}/usage.csv', {
      ...COMMON,
      summary: "Download a tenant's daily usage as CSV.",
      query: SPAN,
      result: CSV,
      download,
    }),
  ]
}
