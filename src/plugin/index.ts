export * from './contract.ts'
export { stay, unlimited } from './defaults.ts'
export { SubBrokerGate } from './sub-broker.ts'
