import { civilClock } from '../../base/time/civil-time.ts'
import { usesAuth } from '../../config/auth-providers.ts'
import type { TenantId } from '../../domain/ids.ts'
import { describeEffect } from '../../domain/rule-effects.ts'
import { HiddenAddresses } from '../../runtime/hidden-addresses.ts'
import { topicPath } from '../diagnostics/topic-path.ts'
import type { NodeParts, ServingParts } from '../node-parts.ts'
import { ConfiguredRoles, isDeclaredRole } from './configured-roles.ts'
import { withFormerDefault } from './default-role.ts'
import { RoleAdmin } from './role-admin.ts'
import { type UserDependencies, userRoutes } from './routes.ts'
import { Tokens } from './tokens.ts'
import { UserAdmin } from './user-admin.ts'
import { type LimitsGate, newerQueueLimits } from './user-input.ts'

/** Returns the routes for users, roles and tokens, and makes the gRPC services accept stored tokens. */
export function wireUsers(parts: ServingParts) {
  const { cluster, plugins, bans, ranges } = parts
  const tokens = new Tokens(ranges.records, civilClock(parts.clock), plugins.settings)
  cluster.rpc.useStoredTokens(tokens)
  return userRoutes({
    ...openUsers(parts),
    isDeclared: (role) => isDeclaredRole(ranges.meta.state, role),
    tokens,
    settings: plugins.settings,
    accessNotes({ tenant, name: user }, clientId, { action, topic }) {
      const { router, forecast } = parts.dataPlane.parts
      const { topics } = router
      const ban = bans.match({ clientId, address: '', fingerprint: null, identity: { tenant, user } })
      const inactive = topics.states.refusal(tenant)
      if (inactive !== null) return [`${inactive.message}.`]
      const banned = ban === null ? [] : [`The client cannot connect, because of a ${ban} ban.`]
      if (action === 'subscribe') return banned
      const { notes, effects } = topicPath({ topics, forecast }, tenant as TenantId, topic)
      return [...banned, ...notes.map((note) => `${note}.`), ...effects.map(describeEffect)]
    },
  })
}

export function openUsers(parts: NodeParts): Pick<UserDependencies, 'records' | 'users' | 'roles'> {
  const { config, cluster, plugins, ranges, log } = parts
  const records = withFormerDefault(ranges.records, ranges.meta)
  const requireLimitsGate = limitsGateOf(parts)
  const hidden = new HiddenAddresses({ config, cluster, log })
  const listeners = hidden.listeners('builtin')
  const networkWarnings = (networks: readonly string[]): string[] => hidden.warnings(networks, listeners)
  const users = new UserAdmin({
    records,
    clock: civilClock(parts.clock),
    requireLimitsGate,
    networkWarnings,
    passwords: plugins.passwords,
    active: usesAuth(config, 'builtin'),
    tenantFromUser: config.plugins.tenantFromUser,
    usersMax: config.api.usersPerTenantMax,
    quotas: plugins.settings,
  })
  return { records, users, roles: new RoleAdmin(records, requireLimitsGate, networkWarnings, plugins.settings) }
}

/** Returns the follower of the file's `roles`. */
export function openConfiguredRoles(parts: NodeParts): ConfiguredRoles {
  const { cluster, ranges, plugins, clock, log, stops } = parts
  const { records, metaSettings: meta, meta: local, clusterSettings: peers } = ranges
  const roles = new RoleAdmin(records, limitsGateOf(parts), undefined, plugins.settings)
  const configured = new ConfiguredRoles({
    records,
    roles,
    meta,
    local,
    peers,
    self: cluster.underlay.self.id,
    clock,
    log,
  })
  stops.push(async () => configured.stop())
  return configured
}

function limitsGateOf({ ranges }: Pick<NodeParts, 'ranges'>): LimitsGate {
  return async (inputs) => {
    if (inputs.some(({ limits }) => newerQueueLimits(limits).length > 0))
      await ranges.metaSettings.requireGate('unlimited-queues', 'Cannot set these limits of a user or role yet')
  }
}
