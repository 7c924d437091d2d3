import type { Gate } from '../../cluster/feature-gates.ts'
import { GATE_HOLD } from './coprocessor.ts'
import type { MetaState } from './state.ts'

/**
 * True if the hold or an older node keeps a gate closed. In a new cluster neither does, so the gate is about to open.
 * @param except a node whose features do not count
 */
export function isKeptClosed(state: MetaState, gate: Gate, except?: string): boolean {
  if (state.isOpen(gate)) return false
  if (state.setting(GATE_HOLD.section, GATE_HOLD.name) !== null) return true
  return [...state.members.values()].some(({ host, features }) => host !== except && !features.includes(gate))
}
