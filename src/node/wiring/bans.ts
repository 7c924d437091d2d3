import { BanAdmin } from '../../admin/bans/ban-admin.ts'
import { RevocationAdmin } from '../../admin/bans/revocation-admin.ts'
import type { ApiRoute } from '../../api/index.ts'
import { banRoutes } from '../../api/v1/bans.ts'
import { revocationRoutes } from '../../api/v1/revocations.ts'
import { REVOCATIONS_GATE } from '../../auth/bans/revocation-records.ts'
import type { BanList } from '../../auth/index.ts'
import { civilClock } from '../../base/civil-time.ts'
import { MetaSettings } from '../../kv/controller/meta-settings.ts'
import type { Listener } from '../../mqtt/listener/contract.ts'
import { HiddenAddresses } from '../hidden-addresses.ts'
import type { NodeParts } from './parts.ts'

/** Returns the routes for bans and revocations. */
export function wireBans(parts: NodeParts, bans: BanList, listening: readonly Listener[]): ApiRoute[] {
  const { records, metaRanges, meta } = parts.ranges
  const clock = civilClock(parts.clock)
  const hidden = new HiddenAddresses(parts)
  const gates = new MetaSettings({ meta: metaRanges, local: meta }, parts.clock)
  const listeners = listening.map(({ name, trust }) => ({ name, trust, tls: parts.config.mqtt.listeners[name]!.tls }))
  const revocations = new RevocationAdmin({
    records,
    clock,
    requireGate: () =>
      gates.requireGate(
        REVOCATIONS_GATE,
        'Cannot revoke yet, so use `flockmq bans add certificate FILE --all-tenants`',
      ),
    proxied: listeners.filter(({ tls }) => tls.fromProxy !== 'off').map(({ name }) => name),
  })
  return [
    ...banRoutes(new BanAdmin(records, bans, clock, (networks) => hidden.warnings(networks))),
    ...revocationRoutes(revocations, listeners),
  ]
}
