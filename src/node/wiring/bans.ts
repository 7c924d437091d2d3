import { BanAdmin } from '../../admin/bans/ban-admin.ts'
import { RevocationAdmin } from '../../admin/bans/revocation-admin.ts'
import type { ApiRoute } from '../../api/index.ts'
import { banRoutes } from '../../api/v1/bans.ts'
import { revocationRoutes } from '../../api/v1/revocations.ts'
import type { BanList } from '../../auth/index.ts'
import { civilClock } from '../../base/time/civil-time.ts'
import type { Listener } from '../../mqtt/listener/contract.ts'
import { HiddenAddresses } from '../hidden-addresses.ts'
import type { NodeParts } from './parts.ts'

/** Starts the gossip key of a listener that takes client certificates from a proxy. Its name follows. */
const PROXIED_PREFIX = 'proxied-certificates/'
const NAME_LENGTH_MAX = 64

/** Returns the routes for bans and revocations. */
export function wireBans(parts: NodeParts, bans: BanList, listening: readonly Listener[]): ApiRoute[] {
  const { records, meta } = parts.ranges
  const clock = civilClock(parts.clock)
  const hidden = new HiddenAddresses(parts)
  const listeners = listening.map(({ name, trust }) => ({ name, trust, tls: parts.config.mqtt.listeners[name]!.tls }))
  const { keys } = parts.cluster.overlay
  for (const { name, tls } of listeners)
    if (tls.fromProxy !== 'off') keys.set(PROXIED_PREFIX + name.slice(0, NAME_LENGTH_MAX), Uint8Array.of(1))
  const revocations = new RevocationAdmin({
    records,
    clock,
    proxied: () => [...new Set(keys.entries(PROXIED_PREFIX).map(({ key }) => key.slice(PROXIED_PREFIX.length)))].sort(),
  })
  const storesSetter = () => meta.state.isOpen('tenant-lifecycle')
  return [
    ...banRoutes(
      new BanAdmin(records, bans, clock, (networks) => hidden.warnings(networks), storesSetter, parts.plugins.settings),
    ),
    ...revocationRoutes(revocations, listeners),
  ]
}
