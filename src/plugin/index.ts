export * from './contract.ts'
export { noRedirect } from './defaults.ts'
export { SubBrokerDispatcher } from './sub-broker.ts'
