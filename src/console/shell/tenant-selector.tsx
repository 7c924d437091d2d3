import type { VNode } from 'preact'
import { can, useTenant } from '../api/index.ts'
import { navigate, route } from '../router.ts'
import { TenantPicker, Text } from '../ui/index.ts'

/** Selects the tenant whose data the screen shows. */
export function TenantSelector(): VNode {
  const tenant = useTenant()
  // When switching tenants, keep only the first segment of the URL path, which selects the screen. The other segments
  // refer to objects of the previous tenant.
  const choose = (name: string) => navigate(route.value.path.slice(0, 1), { tenant: name })
  return (
    <div class="tenant-selector">
      <span class="muted">Tenant</span>{' '}
      {can('GET /tenants') ? <TenantPicker label="Tenant" value={tenant} onChange={choose} /> : <Text value={tenant} />}
    </div>
  )
}
