import { THRESHOLD_DEFAULTS } from '../../../../src/domain/thresholds.ts'
import type { Scope } from '../generate.ts'
import type { History } from '../model/history.ts'
import type { Conditions } from '../runner.ts'
import type { Shape, Target } from './target.ts'

/** A kind of target, with the conditions under which its programs are judged. */
export interface Venue extends Scope {
  open(shape: Shape, seed: number): Promise<Target>
  conditions(shape: Shape): Conditions
  /** Returns a seed's cluster, if this venue cannot run every shape. */
  shapeOf?(seed: number): Shape
  /** Whether the broker is known to have this kind of difference. */
  isKnown?(kind: string): boolean
  /** Names a statement of MQTT that the broker breaks and that the program depends on, if there is one. */
  explain?(history: History): string | undefined
}

/** A packet travels for up to 5 ms. A message at QoS 2 needs two round trips and two commits, and a slice one commit. */
export function simulatedConditions({ nodes, diskMs, clientMs, thresholds }: Shape): Conditions {
  const { broadcastSlice } = { ...THRESHOLD_DEFAULTS, ...thresholds }
  const commitMs = 10 + diskMs
  const timing = {
    transitMs: clientMs + 1,
    patienceMs: 1_000,
    messageMs: 20 + 2 * commitMs,
    copyMs: commitMs / broadcastSlice,
  }
  return { nodes, timing, isAnyBroker: false, waitMsMax: 900_000 }
}
