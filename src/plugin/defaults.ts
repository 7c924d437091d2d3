import type { BalancerPlugin } from './contract.ts'

/** The default balancer plugin: it never redirects a client. */
export const noRedirect: BalancerPlugin = { redirect: () => null }
