import type { DistService } from '../../dist/index.ts'
import { TenantWalk } from '../../kv/client/tenant-walk.ts'
import type { TenantId } from '../../model/ids.ts'
import type { TenantData } from '../tenants/deletion/tenant-data.ts'

const PAGE = { limit: 500, bytesMax: 256 * 1024 }

export function tenantRoutes(dist: Pick<DistService, 'routes' | 'change'>): TenantData {
  const read = (tenant: TenantId, after: string | null) =>
    dist.routes(tenant, after === null ? PAGE : { ...PAGE, after })
  const walk = new TenantWalk<string>(async (tenant, after) => {
    const { routes, next } = await read(tenant, after)
    await Promise.all(routes.map((route) => dist.change({ ...route, op: 'remove' })))
    return next
  })
  return {
    async count(tenant) {
      let routes = 0
      for (let page = await read(tenant, null); ; page = await read(tenant, page.next)) {
        routes += page.routes.length
        if (page.next === null) return { routes }
      }
    },
    remove: (tenant) => walk.advance(tenant),
    forget: (tenant) => walk.forget(tenant),
  }
}
