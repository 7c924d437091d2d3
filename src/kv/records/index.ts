export * from './contract.ts'
export { RECORD_LIMITS, recordBytes } from './limits.ts'
