export type * from './contract.ts'
export {
  GATE_CHECKS_SECTION,
  GATE_HOLD,
  isKeptClosed,
  type MetaCoprocessor,
  metaCoprocessor,
  STOP_RESERVATIONS,
  TIMELINE_SETTING,
} from './coprocessor.ts'
export { checkCommand, META_LIMITS, metaCommandBytes } from './limits.ts'
export { type MetaListener, MetaObserver } from './observer.ts'
export { reconcileMeta } from './reconcile.ts'
export type { MetaState } from './state.ts'
export { MetaWatch } from './watch.ts'
