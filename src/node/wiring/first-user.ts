import { FirstUser, type FirstUserOptions } from '../../auth/builtin/first-user.ts'
import { civilClock } from '../../base/time/civil-time.ts'
import { usesAuth } from '../../config/auth-providers.ts'
import type { Config } from '../../config/index.ts'
import { CONFIGURED_MS_MAX } from '../pending-definitions.ts'
import { FirstUserFile } from '../settings/first-user-file.ts'
import type { NodeParts } from './parts.ts'
import { limitsGateOf } from './users.ts'

export interface ConfiguredFirstUser {
  apply(config: Config): Promise<void>
  warnings(before: Config): string[]
}

/** Creates the first user in a new cluster, and follows the edits of its options. Returns null without built-in users. */
export async function startFirstUser({
  config,
  cluster,
  ranges,
  clock,
  log,
  stops,
}: NodeParts): Promise<ConfiguredFirstUser | null> {
  if (!usesAuth(config, 'builtin')) return null
  const { records, metaSettings: meta, meta: local } = ranges
  const optionsOf = ({ plugins }: Config): FirstUserOptions => ({
    ...plugins.authBuiltin.firstUser,
    tenantFromUser: plugins.tenantFromUser,
    requireLimitsGate: limitsGateOf({ ranges }),
  })
  const creator = new FirstUser(optionsOf(config), records, civilClock(clock), log)
  const file = new FirstUserFile({ records, meta, local, self: cluster.underlay.self.id, clock, log })
  stops.push(async () => {
    creator.stop()
    file.stop()
  })
  const apply = (next: Config): Promise<void> => file.apply(optionsOf(next), CONFIGURED_MS_MAX)
  await creator.start(CONFIGURED_MS_MAX)
  await apply(config)
  return { apply, warnings: (before) => file.warnings(optionsOf(before)) }
}
