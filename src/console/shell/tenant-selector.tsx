import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { can, usePoll, useTenant } from '../api/index.ts'
import { tenantProblem } from '../name-problems.ts'
import { navigate, route } from '../router.ts'
import { FormDialog, Select, Text, TextField } from '../ui/index.ts'

const LISTED_MAX = 200
const REFRESH_MS = 30_000
/**
 * The value of the "Other…" option, which lets the user type a tenant name. It is empty, so it cannot collide with a
 * real name.
 */
const OTHER = ''

/** Selects the tenant whose data the screen shows. A tenant that is not listed can be entered by name. */
export function TenantSelector(): VNode {
  const tenant = useTenant()
  const mayChoose = can('GET /tenants')
  const listed = usePoll('GET /tenants', mayChoose ? { query: { limit: LISTED_MAX } } : null, { everyMs: REFRESH_MS })
  const [typed, setTyped] = useState<string | null>(null)
  if (!mayChoose) {
    return (
      <div class="tenant-selector">
        <span class="muted">Tenant</span> <Text value={tenant} />
      </div>
    )
  }
  // When switching tenants, keep only the first segment of the URL path, which selects the screen. The other segments
  // refer to objects of the previous tenant.
  const choose = (name: string) => navigate(route.value.path.slice(0, 1), { tenant: name })
  const names = [...new Set(['default', tenant, ...(listed.data?.tenants ?? []).map((each) => each.tenant)])].sort()
  return (
    <div class="tenant-selector">
      <Select
        label="Tenant"
        value={tenant}
        options={[...names, [OTHER, 'Other…']]}
        onChange={(name) => (name === OTHER ? setTyped('') : choose(name))}
      />
      {typed !== null && (
        <FormDialog
          title="Open a tenant"
          action="Open"
          disabled={tenantProblem(typed) !== null}
          onSubmit={() => choose(typed)}
          onClose={() => setTyped(null)}
        >
          <TextField label="Name" error={tenantProblem(typed)} required value={typed} onChange={setTyped} />
        </FormDialog>
      )}
    </div>
  )
}
