import type { BalancerPlugin, ThrottlePlugin } from './contract.ts'

/** The default throttle plugin: tenants are limited only by their settings. */
export const unlimited: ThrottlePlugin = { hasResource: () => true }

/** The default balancer plugin: it never redirects a client. */
export const noRedirect: BalancerPlugin = { redirect: () => null }
