import type { ConfigReloader } from '../../node/reloader.ts'
import type { NodeParts } from '../../node/wiring/parts.ts'
import { applyAgreed } from '../../node/wiring/settings.ts'
import { configRoutes } from './routes.ts'

export function wireConfig(parts: NodeParts & { reloader: ConfigReloader }) {
  return configRoutes(parts.reloader, (dryRun) => applyAgreed(parts, dryRun))
}
