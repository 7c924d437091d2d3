import type { BalancerPlugin } from './contract.ts'

export * from './contract.ts'
export { SubBrokerDispatcher } from './sub-broker.ts'

/** The default balancer plugin: it never redirects a client. */
export const noRedirect: BalancerPlugin = { redirect: () => null }
