import { validateTenant } from '../../auth/identity.ts'
import { BrokerError } from '../../base/errors.ts'
import type { NodeParts } from '../node-parts.ts'
import { applyAgreed } from './agreed/wiring.ts'
import type { ConfigReloader } from './reloader.ts'
import { configRoutes } from './routes.ts'

export function wireConfig(parts: NodeParts & { reloader: ConfigReloader }) {
  const { ranges, plugins } = parts
  return configRoutes(
    parts.reloader,
    (dryRun) => applyAgreed(parts, dryRun),
    async (tenant) => {
      if (tenant !== undefined) validateTenant(tenant)
      const { exportConfig } = await import('./export.ts')
      await ranges.records.sync()
      if (!(await ranges.metaSettings.catchUp()))
        throw new BrokerError('UNAVAILABLE', "This node's copy of the cluster metadata is behind")
      return exportConfig({ state: ranges.meta.state, records: ranges.records, settings: plugins.settings }, tenant)
    },
  )
}
