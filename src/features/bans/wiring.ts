import { civilClock } from '../../base/time/civil-time.ts'
import { HiddenAddresses } from '../../runtime/hidden-addresses.ts'
import type { ServingParts } from '../node-parts.ts'
import { BanAdmin } from './admin.ts'
import { RevocationAdmin } from './revocation-admin.ts'
import { revocationRoutes } from './revocation-routes.ts'
import { banRoutes } from './routes.ts'

/** Starts the gossip key of a listener that takes client certificates from a proxy. Its name follows. */
const PROXIED_PREFIX = 'proxied-certificates/'
const NAME_LENGTH_MAX = 64

/** Returns the routes for bans and revocations. */
export function wireBans(parts: ServingParts) {
  const { bans, listening } = parts
  const { records } = parts.ranges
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
  return [
    ...banRoutes(new BanAdmin(records, bans, clock, (networks) => hidden.warnings(networks), parts.plugins.settings)),
    ...revocationRoutes(revocations, listeners),
  ]
}
