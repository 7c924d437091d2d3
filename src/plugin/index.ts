export * from './contract.ts'
export { noRedirect, unlimited } from './defaults.ts'
export { SubBrokerDispatcher } from './sub-broker.ts'
